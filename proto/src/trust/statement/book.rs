//! What this node knows of others: the newest valid statement of each slot, within limits.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::carriers::{Carried, Carriers};
use super::{GIVEN, GUARD, LINKS, Micros, NODE, SKEW, Slot, Statement, StatementError, VOID};
use crate::codec::{Reader, Wire};
use crate::identity::{EntityId, MeshId};

/// Most bytes by which one issuer says who it is, and names its links: room for 2,048 of these.
pub const MAX_MESH: usize = 48 << 10;
/// Most bytes that are kept of one issuer, with these: its oldest statements give way.
pub const MAX_ISSUER: usize = MAX_MESH + (64 << 10);
/// The same for the root of a mesh: room for 16,384 revocations, and for grants of several thousand nodes.
pub const MAX_ROOT: usize = 4 << 20;
/// Most bytes that are kept in all, with what each takes beside them; the root of a mesh has [`MAX_ROOTED`] beside that.
pub const MAX_BOOK: usize = 64 << 20;
/// So much of that is for the voids of those whom the root or a guard named, and for those that members carry. Each of them takes 562 KiB at most.
const FOR_VOIDS: usize = 8 << 20;
/// All below one of those may use so much of that together.
const FOR_DEEPER: usize = 256 << 10;
/// So much is for [bare](Book::is_bare) voids that stay without their issuer, although no guard names him.
const FOR_LASTING: usize = 4 << 20;
/// What a statement takes beside its length.
const EACH: usize = 450;
/// Most bytes that are kept of the root, with what each takes beside them: no statement has fewer than 112.
pub const MAX_ROOTED: usize = MAX_ROOT + MAX_ROOT / 112 * EACH;
/// Most statements whose signatures are being checked at a time.
const MAX_CHECKS: usize = 1024;

/// Most bytes that are kept of one issuer in a mesh.
pub(super) fn room(mesh: &MeshId, issuer: &EntityId) -> usize {
    if issuer.0 == mesh.0 { MAX_ROOT } else { MAX_ISSUER }
}

/// Whether the mesh stands on statements of this kind: they have room of their own, so that nothing else that a node says keeps it from
/// being found.
pub(super) const fn is_mesh(kind: u8) -> bool {
    matches!(kind, NODE | LINKS)
}

/// What a statement that came is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Offer {
    /// It is news, if its signature is good: check it, and tell [`Book::checked`].
    Check {
        /// Names the check.
        number: u64,
        /// Whether the issuer's id has to be admitted, too.
        admit: bool,
    },
    /// It is being checked, under this number.
    Checking(u64),
    /// It is known.
    Known,
    /// Something newer stands in its slot.
    Older,
    /// Its time is over.
    Over,
    /// Too many are being checked: it may be offered again soon.
    Busy,
    /// There is no room until others are over.
    Full,
    /// It is a void whose carrier has no room left. Others have.
    TooMuch,
}

/// What became of a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Which one.
    pub slot: Slot,
    /// What stood there.
    pub old: Option<Statement>,
    /// Whether something stands there now; [`Book::get`] has it.
    pub stands: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    statement: Statement,
    rank: (Micros, [u8; 32]),
    bytes: usize,
    /// It has a place in [`FOR_LASTING`], which nobody can take from it.
    lasts: bool,
}

/// What is kept of one issuer: its slots in the order in which they give way.
#[derive(Clone, Debug, Default)]
struct Account {
    bytes: usize,
    slots: BTreeSet<(Stays, Micros, Slot)>,
}

/// What of one issuer gives way to other things that it says, the first first; of equals the oldest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stays {
    /// Grants that it told: their nodes have taken them, or can be told again. Nobody would notice that its offers are gone.
    Least,
    Briefly,
    /// What it revoked.
    Long,
    /// What it guards: who comes later would know of no guard, and let in everybody.
    Longer,
    /// What the mesh stands on.
    Longest,
}

/// The place of a statement in the line of those that give way.
fn place(slot: Slot, said: &Statement) -> (Stays, Micros, Slot) {
    let stays = match said.kind {
        GIVEN => Stays::Least,
        VOID => Stays::Long,
        GUARD => Stays::Longer,
        kind if is_mesh(kind) => Stays::Longest,
        _ => Stays::Briefly,
    };
    (stays, said.serial, slot)
}

/// All that is known. Nodes that were offered the same statements, in whatever order, know the same.
#[derive(Clone, Debug)]
pub struct Book {
    mesh: MeshId,
    rooted: bool,
    slots: BTreeMap<Slot, Entry>,
    issuers: BTreeMap<EntityId, Account>,
    ends: BTreeSet<(Micros, Slot)>,
    checks: BTreeMap<u64, (Statement, [u8; 32])>,
    next: u64,
    bytes: usize,
    /// Keys that a guard names, or has named.
    guards: BTreeSet<EntityId>,
    /// What is used of [`FOR_LASTING`],
    lasting: usize,
    /// and what the voids take that come from below each whom the root named.
    deeper: BTreeMap<EntityId, usize>,
    carried: Carried,
    /// How often somebody looked at a statement.
    #[cfg(test)]
    pub looks: core::cell::Cell<u64>,
}

impl Book {
    /// Knows nothing. A mesh whose id is an entity's has that entity as its root. Takes 28 µs.
    pub fn new(mesh: MeshId) -> Self {
        Self {
            mesh,
            rooted: mesh.root().is_some(),
            slots: BTreeMap::new(),
            issuers: BTreeMap::new(),
            ends: BTreeSet::new(),
            checks: BTreeMap::new(),
            next: 0,
            bytes: 0,
            guards: BTreeSet::new(),
            lasting: 0,
            deeper: BTreeMap::new(),
            carried: Carried::default(),
            #[cfg(test)]
            looks: core::cell::Cell::default(),
        }
    }

    /// The mesh whose statements these are.
    pub const fn mesh(&self) -> &MeshId {
        &self.mesh
    }

    /// Whether a statement brings along why its issuer may say it: a void with a grant, or a carrier. It counts although nobody knows the issuer, and
    /// when the issuer is gone.
    pub fn stands_alone(&self, said: &Statement) -> bool {
        self.rooted && said.kind == VOID && !said.body.is_empty() && said.issuer.0 != self.mesh.0
    }

    /// Whether it is a void that brings no grant, and is not the root's. Any key can say such a one, and only those can tell whether it
    /// matters who know the guards and grants that it is about.
    pub fn is_bare(&self, said: &Statement) -> bool {
        said.kind == VOID && !self.stands_alone(said) && said.issuer.0 != self.mesh.0
    }

    /// A guard names this key: its voids need no `node`, and stay. Answers whether that is news.
    pub fn name(&mut self, key: EntityId) -> bool {
        self.guards.insert(key)
    }

    /// Whether it is a void of a key that a guard [names](Self::name), whatever it brings, or one that brings what the root gave its issuer,
    /// and nothing else. Members can make any number of issuers, but not of these.
    pub fn is_named(&self, said: &Statement) -> bool {
        (self.is_bare(said) || self.stands_alone(said)) && self.guards.contains(&said.issuer)
            || self.top(said).is_some_and(|(_, depth)| depth == 1)
    }

    /// Of a void that brings a grant to pass on: whom the root named in that, and how many statements it has.
    fn top(&self, said: &Statement) -> Option<(EntityId, u64)> {
        let mut r = self.stands_alone(said).then_some(Reader::new(&said.body))?;
        let count = r.varint("count of grants").ok()?;
        let (mut who, mut hops) = (said.issuer, 0);
        for depth in 1..=count {
            // Its body begins with whom it is for, and its hops. Whoever checks the void checks the signatures, too.
            let part = Statement::decode(&mut r).ok()?;
            hops = part.body.strip_prefix(&who.0[..])?.first().copied().filter(|more| *more > hops)?;
            if part.issuer.0 == self.mesh.0 {
                return (depth == count).then_some((who, depth));
            }
            who = part.issuer;
        }
        None
    }

    /// The member that carries a void, and whose room that takes.
    pub fn carrier(&self, said: &Statement) -> Option<EntityId> {
        self.carriers(said)?.line.last().copied()
    }

    fn carriers(&self, said: &Statement) -> Option<Carriers> {
        if self.stands_alone(said) { Carriers::of(&self.mesh, said) } else { None }
    }

    /// Whether the carrier of a void has room for it, if it has one.
    fn carries(&self, said: &Statement) -> Result<(), StatementError> {
        let Some(by) = self.carriers(said) else { return Ok(()) };
        let old = self.slots.get(&said.slot());
        let old = old.and_then(|entry| Some((self.carriers(&entry.statement)?, entry.bytes + EACH)));
        self.carried.fits(&by, said.to_vec().len() + EACH, old.as_ref())
    }

    /// Whether a void is refused for its carrier's sake. A key that a guard names has room of its own.
    fn is_too_much(&self, said: &Statement) -> bool {
        self.carries(said).is_err() && !self.is_named(said)
    }

    /// To whose share of [`FOR_DEEPER`] a statement counts.
    fn above(&self, said: &Statement) -> Option<EntityId> {
        self.top(said).filter(|(_, depth)| *depth > 1).map(|(top, _)| top)
    }

    /// Whether it is a void from below somebody whom the root named, and all from there take more than their share of the room for voids.
    pub fn is_beyond_share(&self, said: &Statement) -> bool {
        self.above(said).and_then(|top| self.deeper.get(&top)).is_some_and(|used| *used > FOR_DEEPER)
    }

    /// Whether it is a bare void that would stay here without the `node` of its issuer.
    pub fn would_last(&self, said: &Statement) -> bool {
        let fits = || {
            let before = self.slots.get(&said.slot()).filter(|entry| entry.lasts);
            let before = before.map_or(0, |entry| entry.bytes + EACH);
            self.lasting - before + said.to_vec().len() + EACH <= FOR_LASTING
        };
        self.is_bare(said) && (self.is_named(said) || fits())
    }

    /// Whether a statement that stands here stays when its issuer is [forgotten](Self::forget).
    pub fn lasts(&self, said: &Statement) -> bool {
        let has_place = || self.slots.get(&said.slot()).is_some_and(|entry| entry.lasts);
        self.stands_alone(said) || self.is_bare(said) && (self.is_named(said) || has_place())
    }

    /// Whether a void of somebody stands here that brings no grant: where there is no room for it to last, it counts by his `node`.
    pub fn revokes(&self, issuer: &EntityId) -> bool {
        let voids = (Stays::Long, 0, Slot([0; 16]))..(Stays::Longer, 0, Slot([0; 16]));
        self.issuers.get(issuer).is_some_and(|account| {
            account
                .slots
                .range(voids)
                .filter_map(|(.., slot)| self.get(slot))
                .any(|said| !self.stands_alone(said))
        })
    }

    /// The same, or one is being checked.
    pub fn may_revoke(&self, issuer: &EntityId) -> bool {
        let is_one =
            |said: &Statement| said.kind == VOID && said.issuer == *issuer && !self.stands_alone(said);
        self.revokes(issuer) || self.checks.values().any(|(said, _)| is_one(said))
    }

    /// Whether the mesh has a root.
    pub const fn is_rooted(&self) -> bool {
        self.rooted
    }

    /// What stands in a slot.
    pub fn get(&self, slot: &Slot) -> Option<&Statement> {
        #[cfg(test)]
        self.looks.set(self.looks.get() + 1);
        self.slots.get(slot).map(|entry| &entry.statement)
    }

    /// Everything, by slot.
    pub fn iter(&self) -> impl Iterator<Item = (&Slot, &Statement)> {
        self.slots.iter().map(|(slot, entry)| (slot, &entry.statement))
    }

    /// The [rank](Statement::rank) of what stands in a slot.
    pub fn rank(&self, slot: &Slot) -> Option<(Micros, [u8; 32])> {
        self.slots.get(slot).map(|entry| entry.rank)
    }

    /// All slots from `first` on, with the ranks of what stands there.
    pub fn ranks(&self, first: Slot) -> impl Iterator<Item = (Slot, (Micros, [u8; 32]))> {
        self.slots.range(first..).map(|(slot, entry)| (*slot, entry.rank))
    }

    /// Everything that one issuer says, the oldest first, but the grants that it told before all else, what it revoked later, then what it guards, and last who it is and its links.
    pub fn of(&self, issuer: &EntityId) -> impl Iterator<Item = &Statement> {
        let slots = self.issuers.get(issuer).into_iter().flat_map(|account| &account.slots);
        slots.filter_map(|(.., slot)| self.get(slot))
    }

    /// How many statements are known.
    pub fn count(&self) -> usize {
        self.slots.len()
    }

    /// Bytes that it holds.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// A statement came. A signature costs time, so everything else is looked at first.
    pub fn offer(&mut self, now: Micros, statement: Statement) -> Offer {
        if statement.is_over(now) {
            return Offer::Over;
        }
        let (slot, rank) = (statement.slot(), statement.rank());
        if let Some(entry) = self.slots.get(&slot) {
            match rank.cmp(&entry.rank) {
                core::cmp::Ordering::Less if !planted!(OldWins) => return Offer::Older,
                core::cmp::Ordering::Equal => return Offer::Known,
                _ => {}
            }
        }
        if let Some((number, _)) = self.checks.iter().find(|(_, (_, hash))| *hash == rank.1) {
            return Offer::Checking(*number);
        }
        if self.is_too_much(&statement) {
            return Offer::TooMuch;
        }
        if !self.has_room(&statement) {
            return Offer::Full;
        }
        if self.checks.len() >= MAX_CHECKS {
            return Offer::Busy;
        }
        let admit = !self.issuers.contains_key(&statement.issuer);
        let number = self.next;
        self.next += 1;
        self.checks.insert(number, (statement, rank.1));
        Offer::Check { number, admit }
    }

    /// The statement of a check, for whoever does it.
    pub fn check(&self, number: u64) -> Option<&Statement> {
        self.checks.get(&number).map(|(statement, _)| statement)
    }

    /// A check is done. What changed: first the slot of the statement, then those that gave way to it.
    pub fn checked(&mut self, number: u64, good: bool) -> Vec<Change> {
        let stands = |said: &Statement| self.rank(&said.slot()).is_some_and(|(at, _)| at == said.serial);
        let good = good || planted!(HashUnchecked) && self.check(number).is_some_and(stands);
        match self.checks.remove(&number) {
            Some((said, _)) if good && !self.is_too_much(&said) && self.has_room(&said) => self.tell(said),
            _ => Vec::new(),
        }
    }

    /// Whether all keep what a void revokes. If not, its issuer has to revoke everything at once: what was revoked before is worth nothing then.
    ///
    /// # Errors
    ///
    /// [`StatementError::TooMuch`]: others would forget something else that it revoked. [`StatementError::CarriesTooMuch`]: they would
    /// not take it from this carrier.
    pub fn keeps(&self, void: &Statement) -> Result<(), StatementError> {
        self.carries(void)?;
        let Some(account) = self.issuers.get(&void.issuer) else { return Ok(()) };
        // Its `node` and its links may grow at any time, and would push out a void.
        let (own, limit) = (void.to_vec().len(), room(&self.mesh, &void.issuer) - MAX_MESH);
        if account.bytes + own <= limit || void.key.is_empty() {
            return Ok(());
        }
        let everything = self.get(&Slot::of(&void.issuer, VOID, b"")).map_or(0, |said| said.serial);
        // The void of everything is the first that has to stay.
        let needed = (Stays::Long, everything, Slot([0; 16]))..(Stays::Longest, 0, Slot([0; 16]));
        let replaced = void.slot();
        let others = account.slots.range(needed).filter(|(.., slot)| *slot != replaced);
        let others = others.filter_map(|(.., slot)| self.slots.get(slot));
        let bytes = own + others.map(|entry| entry.bytes).sum::<usize>();
        if bytes > limit {
            return Err(StatementError::TooMuch { bytes, limit });
        }
        Ok(())
    }

    /// Takes a statement that needs no check and always has room: this node made it. What changed, as of
    /// [`Book::checked`].
    pub fn tell(&mut self, statement: Statement) -> Vec<Change> {
        let (slot, rank) = (statement.slot(), statement.rank());
        // Something newer may have been faster.
        if self.slots.get(&slot).is_some_and(|entry| entry.rank >= rank && !planted!(OldWins)) {
            return Vec::new();
        }
        let old = self.remove(&slot);
        let (issuer, bytes) = (statement.issuer, statement.to_vec().len());
        let lasts = self.would_last(&statement) && !self.is_named(&statement);
        self.bytes += bytes;
        self.lasting += if lasts { bytes + EACH } else { 0 };
        if let Some(top) = self.above(&statement) {
            *self.deeper.entry(top).or_default() += bytes + EACH;
        }
        if let Some(by) = self.carriers(&statement) {
            self.carried.add(&by, bytes + EACH);
        }
        self.ends.insert((statement.end(), slot));
        let account = self.issuers.entry(issuer).or_default();
        account.bytes += bytes;
        account.slots.insert(place(slot, &statement));
        self.slots.insert(slot, Entry { statement, rank, bytes, lasts });
        let mut changes = alloc::vec![Change { slot, old, stands: true }];
        while let Some(oldest) = self.oldest_too_many(&issuer) {
            match changes.iter_mut().find(|change| change.slot == oldest) {
                // It is the oldest itself.
                Some(change) => {
                    self.remove(&oldest);
                    change.stands = false;
                }
                None => {
                    let old = self.remove(&oldest);
                    changes.push(Change { slot: oldest, old, stands: false });
                }
            }
        }
        changes.retain(|change| change.stands || change.old.is_some());
        changes
    }

    /// Forgets what is over for a clock that says `now`.
    pub fn expire(&mut self, now: Micros) -> Vec<Change> {
        let mut changes = Vec::new();
        while let Some((end, slot)) = self.first_end()
            && end <= now
        {
            let old = self.remove(&slot);
            changes.push(Change { slot, old, stands: false });
        }
        changes
    }

    /// When [`Book::expire`] has something to do.
    pub fn next_end(&self) -> Option<Micros> {
        self.first_end().map(|(end, _)| end)
    }

    /// What is over next, and when.
    fn first_end(&self) -> Option<(Micros, Slot)> {
        self.ends.first().map(|(end, slot)| (end.saturating_add(SKEW.as_micros() as u64), *slot))
    }

    /// Forgets one issuer: it lost its place, or others need the room. What [lasts](Self::lasts) stays, and so does what the root has
    /// decided: that needs no node of the root, and has room of its own.
    pub fn forget(&mut self, issuer: &EntityId) -> Vec<Change> {
        let is_root = self.rooted && issuer.0 == self.mesh.0;
        let stays =
            |said: &Statement| self.lasts(said) || is_root && matches!(said.kind, VOID | GUARD | GIVEN);
        let gone = self.of(issuer).filter(|said| !stays(said));
        let slots: Vec<_> = gone.map(Statement::slot).collect();
        slots.into_iter().map(|slot| Change { slot, old: self.remove(&slot), stands: false }).collect()
    }

    /// Forgets one statement, whose issuer may not say it.
    pub fn refuse(&mut self, slot: &Slot) -> Option<Change> {
        let old = self.remove(slot)?;
        Some(Change { slot: *slot, old: Some(old), stands: false })
    }

    /// Panics if what counts against the limits is not what stands here.
    pub(crate) fn invariants(&self) {
        let bytes = |slot: &Slot| self.slots.get(slot).map_or(0, |entry| entry.bytes);
        for account in self.issuers.values() {
            let said: usize = account.slots.iter().map(|(.., slot)| bytes(slot)).sum();
            assert!(said > 0 && said == account.bytes, "an issuer is charged with what it does not say");
        }
        assert_eq!(self.bytes, self.slots.keys().map(bytes).sum::<usize>(), "the book is miscounted");
        let (mut lasting, mut deeper) = (0, BTreeMap::<EntityId, usize>::new());
        let mut carried = Carried::default();
        for entry in self.slots.values() {
            if let Some(by) = self.carriers(&entry.statement) {
                carried.add(&by, entry.bytes + EACH);
            }
            lasting += if entry.lasts { entry.bytes + EACH } else { 0 };
            if let Some(top) = self.above(&entry.statement) {
                *deeper.entry(top).or_default() += entry.bytes + EACH;
            }
        }
        assert!(lasting == self.lasting && deeper == self.deeper, "the room for voids is miscounted");
        assert_eq!(carried, self.carried, "what members carry is miscounted");
        let listed: usize = self.issuers.values().map(|account| account.slots.len()).sum();
        assert_eq!([listed, self.ends.len()], [self.slots.len(); 2], "what is gone has a place");
    }

    /// Whoever is known may always say the same again. The root may say anything, within a limit of its own: otherwise somebody who fills the
    /// book would keep others from hearing that he was revoked. For the same reason he cannot take the room of those whom the root or a
    /// guard named, nor the share of those below another one whom the root named, nor what others carry.
    fn has_room(&self, statement: &Statement) -> bool {
        if self.rooted && statement.issuer.0 == self.mesh.0 {
            return true;
        }
        let is_member = || self.slots.contains_key(&Slot::of(&statement.issuer, NODE, b""));
        if self.is_bare(statement) && !is_member() && !self.would_last(statement) {
            return false;
        }
        let bytes = statement.to_vec().len();
        let old = self.slots.get(&statement.slot());
        let before = old.map_or(0, |entry| entry.bytes + EACH);
        // Else a void would keep its place in the book, and leave the room by which it got that to the next one.
        let room = |said: &Statement| (self.above(said), self.carriers(said).is_some());
        let is_same =
            bytes + EACH <= before && old.is_some_and(|old| room(&old.statement) == room(statement));
        let has_share = |top: EntityId| self.deeper.get(&top).unwrap_or(&0) + bytes + EACH <= FOR_DEEPER;
        let has_own = self.is_named(statement)
            || self.above(statement).is_some_and(has_share)
            || self.carriers(statement).is_some();
        let most = if has_own { MAX_BOOK } else { MAX_BOOK - FOR_VOIDS };
        is_same || self.bytes + self.slots.len() * EACH + bytes + EACH - before <= most
    }

    /// The oldest slot of an issuer that says more than is kept of it.
    fn oldest_too_many(&self, issuer: &EntityId) -> Option<Slot> {
        let most = room(&self.mesh, issuer);
        let account = self.issuers.get(issuer).filter(|account| account.bytes > most)?;
        account.slots.first().map(|(.., slot)| *slot)
    }

    fn remove(&mut self, slot: &Slot) -> Option<Statement> {
        let entry = self.slots.remove(slot)?;
        self.bytes -= entry.bytes;
        self.lasting -= if entry.lasts { entry.bytes + EACH } else { 0 };
        if let Some(top) = self.above(&entry.statement)
            && let Some(used) = self.deeper.get_mut(&top)
        {
            *used -= entry.bytes + EACH;
            if *used == 0 {
                self.deeper.remove(&top);
            }
        }
        if let Some(by) = self.carriers(&entry.statement) {
            self.carried.remove(&by, entry.bytes + EACH);
        }
        self.ends.remove(&(entry.statement.end(), *slot));
        let issuer = entry.statement.issuer;
        if let Some(account) = self.issuers.get_mut(&issuer) {
            account.bytes -= entry.bytes;
            account.slots.remove(&place(*slot, &entry.statement));
            if account.slots.is_empty() {
                self.issuers.remove(&issuer);
            }
        }
        Some(entry.statement)
    }
}
