//! The program from outside: processes, exit codes, files, JSON.

#[cfg(target_os = "linux")]
mod addresses;
mod bus;
mod calls;
#[cfg(unix)]
mod channels;
mod common;
mod daemons;
#[cfg(target_os = "linux")]
mod ends;
mod logs;
mod nodes;
mod program;
mod replay;
mod replicated;
mod root;
mod transfer;
