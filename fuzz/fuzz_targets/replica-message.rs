#![no_main]

net_fuzz::decoder!("replica-message");
