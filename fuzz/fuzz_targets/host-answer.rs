#![no_main]

net_fuzz::decoder!("host-answer");
