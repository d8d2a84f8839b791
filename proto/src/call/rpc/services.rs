//! The service that every node has by itself, `net/services`: what it serves. Bodies are postcard.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

/// What names of Net's own services begin with.
pub const OWN: &str = "net/";
/// The name of this one.
pub const NAME: &str = "net/services";
/// Most services in one answer. The next ones are asked for by the last name.
pub const PAGE: usize = 64;

/// A service of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Service {
    /// Its name.
    pub name: String,
    /// Calls under way.
    pub running: u32,
    /// The most that it takes at a time; others hear that it is busy.
    pub room: u32,
    /// Whether its calls may run more than once.
    pub repeatable: bool,
}

impl Service {
    pub(super) fn new(name: &str, running: u32, room: u32, repeatable: bool) -> Self {
        Self { name: name.into(), running, room, repeatable }
    }
}

/// A part of the list, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// At most [`PAGE`].
    pub services: Vec<Service>,
    /// Whether others follow.
    pub more: bool,
}

/// The body that asks for the services behind this name; all names are behind the empty one.
pub fn ask(after: &str) -> Vec<u8> {
    // Writing to memory does not fail.
    postcard::to_vec(after).unwrap_or_default()
}

/// The name of such a request. `None`: it is none.
pub(super) fn asked(body: &[u8]) -> Option<&str> {
    postcard::from_bytes(body).ok()
}

pub(super) fn answer(page: &Page) -> Vec<u8> {
    postcard::to_vec(page).unwrap_or_default()
}

/// The answer. `None`: it is none, or longer than a page.
pub fn read(body: &[u8]) -> Option<Page> {
    postcard::from_bytes(body).ok().filter(|page: &Page| page.services.len() <= PAGE)
}
