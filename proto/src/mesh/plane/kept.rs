//! Members to begin with when nobody is left: after a restart, and when parts of a mesh were apart for longer than what
//! their members said holds. They are in the file `net-members` of a node that has a directory.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::net::SocketAddr;

use super::file::File;
use crate::codec::{DecodeError, Reader, Wire};
use crate::identity::{EntityId, Ticket};
use crate::mesh::overlay::MAX_KEPT;
use crate::mesh::says::NodeSays;
use crate::time::{Duration, Instant};

/// Who is to be remembered is looked at again after this time, and after twice as long each further time: whoever has just joined knows
/// only some of the others, and may end before it knows more.
const SOON: Duration = Duration::from_secs(1);
/// But at least so often.
const EVERY: Duration = Duration::from_secs(60);
/// Who says nothing for so long is forgotten.
const FORGOTTEN: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug)]
struct Member {
    places: Vec<SocketAddr>,
    /// When it last belonged to the mesh for all that is known.
    last: Instant,
    /// It has said that it has a directory, so it comes back as the same node.
    lasts: bool,
}

#[derive(Debug)]
pub(super) struct Kept {
    members: BTreeMap<EntityId, Member>,
    /// When to call [`Self::keep`], as long as there are neighbours,
    pub(super) due: Instant,
    /// and after how long then.
    pause: Duration,
    /// The members as tickets.
    pub(super) file: File,
}

impl Kept {
    pub(super) fn new() -> Self {
        let (due, file) = (Instant::ZERO, File::new("net-members"));
        Self { members: BTreeMap::new(), due, pause: SOON, file }
    }

    /// Where a member was that is remembered.
    pub(super) fn places(&self, id: &EntityId) -> Option<&[SocketAddr]> {
        self.members.get(id).map(|member| &member.places[..])
    }

    /// It left.
    pub(super) fn forget(&mut self, id: &EntityId) {
        self.members.remove(id);
    }

    /// These are to be remembered, at the places that they name. While there is room, members with a directory stay, too: one that is
    /// away may take dials without knowing it, and be the only other one after a restart. Answers who is forgotten now.
    pub(super) fn keep<'a>(
        &mut self,
        now: Instant,
        ids: &[EntityId],
        says: impl Fn(&EntityId) -> Option<&'a NodeSays>,
    ) -> Vec<EntityId> {
        self.due = now + self.pause;
        self.pause = EVERY.min(self.pause * 2);
        let mut before = core::mem::take(&mut self.members);
        let mut silent: Vec<_> = before.keys().copied().collect();
        let others = before.iter().filter(|(id, _)| !ids.contains(id));
        let staying = others.filter(|(id, member)| says(id).map_or(member.lasts, |node| node.lasts));
        let all: Vec<_> = ids.iter().chain(staying.map(|(id, _)| id)).take(MAX_KEPT).copied().collect();
        for id in all {
            let member = match says(&id) {
                Some(node) => Some(Member { places: node.addresses.clone(), last: now, lasts: node.lasts }),
                None => before.remove(&id).filter(|member| now.since(member.last) < FORGOTTEN),
            };
            if let Some(member) = member {
                self.members.insert(id, member);
            }
        }
        silent.retain(|id| !self.members.contains_key(id));
        let ticket = |(id, member): (&EntityId, &Member)| {
            Ticket { entity: *id, addrs: member.places.clone(), names: Vec::new() }.to_vec()
        };
        self.file.hold(self.members.iter().flat_map(ticket).collect());
        silent
    }

    /// The file was read. Answers whom an earlier life remembered.
    pub(super) fn read(&mut self, now: Instant, held: &[u8]) -> Vec<EntityId> {
        let mut found = Vec::new();
        for Ticket { entity, addrs, .. } in decode(held).unwrap_or_default() {
            found.push(entity);
            self.members.entry(entity).or_insert(Member { places: addrs, last: now, lasts: false });
        }
        found
    }
}

fn decode(held: &[u8]) -> Result<Vec<Ticket>, DecodeError> {
    let (mut r, mut all) = (Reader::new(held), Vec::new());
    while !r.is_empty() {
        all.push(Ticket::decode(&mut r)?);
    }
    Ok(all)
}
