#![no_main]

net_fuzz::decoder!("daemon-title");
