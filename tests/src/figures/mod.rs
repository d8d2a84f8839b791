//! Figures that need a peer or a real server.

pub mod bus;
mod core;
pub mod files;
pub mod redis;
mod row;
#[path = "../../peers/src/verdict.rs"]
mod verdict;
