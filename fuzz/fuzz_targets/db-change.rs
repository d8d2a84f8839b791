#![no_main]

net_fuzz::decoder!("db-change");
