#![no_main]

net_fuzz::decoder!("db-state");
