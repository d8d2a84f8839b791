//! Snapshots of folds, as the copies of a log know them: who holds which, which ones a copy should fetch, and how far that lets it trim.
//!
//! Nobody decides anything here. Each copy holds one snapshot of each fold, says so, and fetches any that [replaces](Saved::replaces) it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use crate::exchange::BlobId;
use crate::identity::EntityId;

/// The folder with the snapshots, within that of a copy.
pub const SNAPSHOTS: &str = "snapshots";
/// Most folds of which the copies of a log know.
pub const MAX_FOLDS: usize = 255;
/// A member is waited for that has missed so many snapshots of a fold in a row.
const MISSES: u8 = 4;

/// What a copy holds of a fold.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Saved {
    /// The fold's name: 1 to 64 letters, digits, `-` and `_`.
    pub name: String,
    /// Position of the last record in the snapshot. Without one it only says what is newer.
    pub through: u64,
    /// What there is.
    pub form: Form,
    /// In the list of a copy, of a snapshot: the position of the [note](Self::note) that stays beside it. Else 0.
    pub since: u64,
}

/// What there is of a fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// No snapshot: it needs all records.
    Needed,
    /// A snapshot.
    Blob {
        /// Its rank: the version of the state, or more if an update of that was ever taken back.
        version: u8,
        /// By which it is fetched and checked.
        id: BlobId,
    },
    /// It is not used any more, and needs nothing.
    Forgotten,
}

impl Saved {
    /// Whether a fold can have this name.
    pub fn is_name(name: &str) -> bool {
        (1..=64).contains(&name.len())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    }

    /// The note that a fold is needed: from this position on if it was forgotten before, and else 0.
    pub fn needed(name: &str, through: u64) -> Self {
        Self { name: name.into(), through, form: Form::Needed, since: 0 }
    }

    /// What a copy falls back to if it loses this. No older note that the fold is forgotten counts against that.
    #[must_use]
    pub fn note(&self) -> Self {
        Self::needed(&self.name, self.begins())
    }

    const fn begins(&self) -> u64 {
        if let Form::Needed = self.form { self.through } else { self.since }
    }

    /// Its file in the folder [`SNAPSHOTS`] of a copy, if the number of that one's files ends with `log`. The name has room for three bytes of an id.
    pub fn file(&self, log: u32) -> String {
        let form = match self.form {
            Form::Needed => "needed".into(),
            Form::Blob { version, id: BlobId([a, b, c, ..]) } => {
                format!("{version:02x}-{a:02x}{b:02x}{c:02x}")
            }
            Form::Forgotten => "forgotten".into(),
        };
        format!("{log:08x}.{}.{:x}.{form}", self.name, self.through)
    }

    /// What has such a [file](Self::file), and the number that was given for that. The rest of an id is zeros.
    pub fn in_file(file: &str) -> Option<(u32, Self)> {
        let [log, name, through, form] = file.split('.').collect::<Vec<_>>()[..] else { return None };
        let form = match form.split_once('-') {
            Some((version, first)) => {
                let mut id = BlobId([0; 32]);
                [_, id.0[0], id.0[1], id.0[2]] = u32::from_str_radix(first, 16).ok()?.to_be_bytes();
                Form::Blob { version: u8::from_str_radix(version, 16).ok()?, id }
            }
            None if form == "needed" => Form::Needed,
            None => Form::Forgotten,
        };
        let saved =
            Self { name: name.into(), through: u64::from_str_radix(through, 16).ok()?, form, since: 0 };
        let log = u32::from_str_radix(log, 16).ok()?;
        (Self::is_name(name) && saved.file(log) == file).then_some((log, saved))
    }

    /// Whether a copy that holds `other` of the same fold takes this one instead. An older program's snapshot replaces no newer one's.
    pub fn replaces(&self, other: &Self) -> bool {
        let is_older = matches!(
            (self.form, other.form),
            (Form::Blob { version, .. }, Form::Blob { version: theirs, .. }) if version < theirs
        );
        !is_older && (self.through, self.form) > (other.through, other.form)
    }

    /// The last position for which it stands in; 0 if it is no snapshot.
    pub const fn covers(&self) -> u64 {
        if let Form::Blob { .. } = self.form { self.through } else { 0 }
    }

    /// Whether a fold of which this is held needs the record at that position.
    pub fn needs(&self, position: u64) -> bool {
        self.form != Form::Forgotten && self.covers() < position
    }

    /// The rank of the snapshot; 0 if it is none.
    pub const fn rank(&self) -> u8 {
        if let Form::Blob { version, .. } = self.form { version } else { 0 }
    }
}

/// What a copy should hold in the place of what it does, and who holds that; by name, and for each name the best one last.
pub type Offers = BTreeMap<Saved, Vec<EntityId>>;

/// Of each fold of which `leader` has a snapshot through this position, leaves only that one: it stays while it is fetched, and others do not.
pub(super) fn narrow(offers: &mut Offers, leader: &EntityId, position: u64) {
    prefer(offers, position, |node| node == leader);
}

/// Leaves out the snapshots that only the `unawaited` hold, of each fold of which somebody else offers one: a copy waits for that.
pub(super) fn put_last(offers: &mut Offers, unawaited: &[EntityId]) {
    prefer(offers, 1, |node| !unawaited.contains(node));
}

/// Of each fold of which such a node has a snapshot through this position, leaves only the snapshots of such nodes.
fn prefer(offers: &mut Offers, position: u64, is_such: impl Fn(&EntityId) -> bool) {
    let has_one = |from: &[EntityId]| from.iter().any(&is_such);
    let found = offers.iter().filter(|(saved, from)| saved.covers() >= position && has_one(from));
    let found: BTreeSet<String> = found.map(|(saved, _)| saved.name.clone()).collect();
    offers.retain(|saved, from| saved.covers() == 0 || has_one(from) || !found.contains(&saved.name));
}

/// Leaves out the snapshots that have `stalled`, for as long as another one of their fold is offered that has not, and that reaches this
/// position if they do. Without such a one they are tried again.
pub(super) fn pass_over(offers: &mut Offers, stalled: &mut BTreeSet<Saved>, position: u64) {
    let can_wait = |saved: &&Saved| {
        let least = saved.covers().min(position).max(1);
        let will_do = |it: &Saved| it.name == saved.name && it.covers() >= least && !stalled.contains(it);
        offers.contains_key(*saved) && offers.keys().any(will_do)
    };
    *stalled = stalled.iter().filter(can_wait).cloned().collect();
    offers.retain(|saved, _| !stalled.contains(saved));
}

/// What this copy and those that it can talk to hold.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// `None`: its folder was not read yet.
    own: Option<Vec<Saved>>,
    heard: BTreeMap<EntityId, Vec<Saved>>,
    /// What members said last that it cannot talk to any more.
    away: BTreeMap<EntityId, Vec<Saved>>,
    /// Folds of which a majority of the voters was seen to know, until this copy has them as forgotten.
    known: BTreeSet<String>,
    /// Those of them which no majority was seen to [have](has) yet.
    fragile: BTreeSet<String>,
    /// See [`Self::gap`]; and what the others say of themselves.
    gap: u64,
    gaps: BTreeMap<EntityId, u64>,
    compared: Compared,
}

/// What follows from the lists. It is asked for with each record, so it is worked out only when one of them changes.
#[derive(Debug, Default)]
struct Compared {
    /// What others hold that replaces what this copy does, or its note,
    better: Vec<(EntityId, Saved)>,
    /// what goes further but is of an older program,
    older: Vec<(EntityId, Saved)>,
    /// and what is of a newer one.
    newer: Vec<Saved>,
    /// The positions for which a snapshot of another member, also of one that is away, stands in, and that of this copy does not.
    uncovered: Vec<RangeInclusive<u64>>,
    /// How far the shortest snapshot here goes, among the folds that another member [has], also one that is away.
    shortest: Option<u64>,
    /// The others of which the same is short of their gap.
    outdone: Vec<EntityId>,
    /// Whether this copy [has not noted](is_unnoted) a fold that a connected one has, and the others of which that is so.
    is_blank: bool,
    blank: Vec<EntityId>,
    /// The voters and witnesses for which it has [counted](Snapshots::count), and the last [bound](Snapshots::bound) with its voters.
    counted: Option<[Vec<EntityId>; 2]>,
    /// The copies, also this one, that lack an entry which half of those voters may hold.
    behind: Vec<EntityId>,
    bound: Option<(Vec<EntityId>, u64)>,
}

fn entry<'a>(list: Option<&'a Vec<Saved>>, name: &str) -> Option<&'a Saved> {
    list?.iter().find(|saved| saved.name == name)
}

fn covered(list: Option<&Vec<Saved>>, name: &str) -> u64 {
    entry(list, name).map_or(0, Saved::covers)
}

/// Whether an entry says that its fold is needed, and would not lose against the note that it was forgotten before this position.
fn outlasts(held: &Saved, since: u64) -> bool {
    held.form != Form::Forgotten && (held.through >= since || planted!(OldEntryCounts))
}

/// Whether a copy with this entry and this [gap](Snapshots::gap) *has* the fold: it could compute the state from its own disk alone.
fn has(saved: &Saved, gap: Option<&u64>) -> bool {
    saved.form != Form::Forgotten && saved.covers() >= gap.copied().unwrap_or(0)
}

/// Whether a copy with this list would remove the records that such an entry needs, as if there were no fold; or would once it hears an old note.
fn is_unnoted(saved: &Saved, list: &BTreeMap<&String, &Saved>) -> bool {
    let is_over = |held: &&Saved| !outlasts(held, saved.begins()) && saved.replaces(held);
    saved.form != Form::Forgotten && list.get(&saved.name).map_or(list.len() < MAX_FOLDS, is_over)
}

fn by_name(list: &[Saved]) -> BTreeMap<&String, &Saved> {
    list.iter().map(|saved| (&saved.name, saved)).collect()
}

impl Snapshots {
    pub const fn own(&self) -> Option<&Vec<Saved>> {
        self.own.as_ref()
    }

    pub fn has_heard(&self, node: &EntityId) -> bool {
        self.heard.contains_key(node)
    }

    pub fn known(&self) -> impl Iterator<Item = &String> {
        self.known.iter()
    }

    pub fn fragile(&self) -> impl Iterator<Item = &String> {
        self.fragile.iter()
    }

    /// The last record for readers that this copy does without; or that another one does, if this copy has not come so far.
    pub const fn gap(&self) -> u64 {
        self.gap
    }

    /// Of the records for readers this copy has those behind `gone`, up to the position `applied`.
    pub fn has_records(&mut self, gone: u64, applied: u64) {
        // Others repeat it. If it ended when they withdraw it, two copies that lag could pass it to and fro for ever.
        let before = (!planted!(GapEchoes)).then_some(self.gap);
        let gap = self.gaps.values().copied().chain(before).filter(|gap| *gap > applied).fold(gone, u64::max);
        if core::mem::replace(&mut self.gap, gap) != gap {
            self.compared.counted = None;
        }
    }

    /// Another one says which gap it has.
    pub fn hear_gap(&mut self, node: EntityId, gap: u64) {
        if self.has_heard(&node) && self.gaps.insert(node, gap) != Some(gap) {
            self.compare();
        }
    }

    /// This copy holds these now.
    pub fn hold(&mut self, list: Vec<Saved>) {
        self.own = Some(list);
        self.compare();
    }

    /// Another one says what it holds; before that it has said which gap it has.
    pub fn hear(&mut self, node: EntityId, list: Vec<Saved>, gap: u64) {
        self.away.remove(&node);
        self.heard.insert(node, list);
        self.gaps.insert(node, gap);
        self.compare();
    }

    /// The link with a node has ended.
    pub fn down(&mut self, node: EntityId) {
        self.away.extend(self.heard.remove_entry(&node));
        self.compare();
    }

    /// What these nodes have said is of another log.
    pub fn forget(&mut self, is_stranger: impl Fn(&EntityId) -> bool) {
        self.heard.retain(|node, _| !is_stranger(node));
        self.away.retain(|node, _| !is_stranger(node));
        self.gap = 0;
        self.compare();
    }

    /// Of those that are away, only members count.
    pub fn keep_away(&mut self, is_member: impl Fn(&EntityId) -> bool) {
        if !self.away.keys().all(&is_member) {
            self.away.retain(|node, _| is_member(node));
            self.compare();
        }
    }

    fn compare(&mut self) {
        self.compared = Compared::default();
        self.gaps.retain(|node, _| self.heard.contains_key(node) || self.away.contains_key(node));
        let Compared { better, older, newer, uncovered, shortest, outdone, is_blank, blank, .. } =
            &mut self.compared;
        let held = BTreeSet::from_iter(self.heard.values().chain(&self.own).flatten());
        let has_unnoted = |list: &Vec<Saved>| {
            let list = by_name(list);
            held.iter()
                .any(|saved| is_unnoted(saved, &list) && (saved.covers() > 0 || !planted!(NeedUnnoted)))
        };
        *is_blank = self.own.as_ref().is_some_and(has_unnoted);
        blank.extend(self.heard.iter().filter(|(_, list)| has_unnoted(list)).map(|(node, _)| *node));
        let Some(own) = &self.own else { return };
        let own = by_name(own);
        for (node, saved) in self.heard.iter().flat_map(|(node, list)| list.iter().map(|it| (*node, it))) {
            let same = own.get(&saved.name);
            let is_better = |it: &Saved| same.map_or(own.len() < MAX_FOLDS, |own| it.replaces(own));
            // A snapshot is the same whatever notes its holders have, and those do not wait for it.
            let (note, saved) = (saved.note(), Saved { since: 0, ..saved.clone() });
            let is_raised = same.is_some_and(|own| own.covers() > 0 && own.since < note.through);
            if note.through > 0 && (is_better(&note) || is_raised) {
                better.push((node, note.clone()));
            }
            if is_better(&saved) && (saved != note || note.through == 0) {
                better.push((node, saved));
            } else if same.is_some_and(|own| (1..saved.covers()).contains(&own.covers())) {
                older.push((node, saved));
            }
        }
        let had = self.heard.iter().chain(&self.away).flat_map(|(node, list)| {
            let gap = self.gaps.get(node);
            list.iter().filter(move |saved| has(saved, gap)).map(move |saved| (node, saved))
        });
        // By entry, as most members hold the same: whether one that has it is connected.
        let mut entries = BTreeMap::<&Saved, bool>::new();
        had.for_each(|(node, saved)| *entries.entry(saved).or_default() |= self.heard.contains_key(node));
        let shortest_of = |list: &BTreeMap<&String, &Saved>| {
            let covered = entries.iter().filter_map(|(saved, is_there)| match list.get(&saved.name) {
                Some(held) => (held.form != Form::Forgotten || saved.replaces(held)).then(|| held.covers()),
                // One that is away may have died in the first opening.
                None => (list.len() < MAX_FOLDS && *is_there).then_some(0),
            });
            covered.min()
        };
        *shortest = shortest_of(&own);
        for (node, list) in &self.heard {
            let is_short = |gap: &u64| shortest_of(&by_name(list)).is_some_and(|covered| covered < *gap);
            outdone.extend(self.gaps.get(node).is_some_and(is_short).then_some(node));
        }
        let all = self.heard.values().chain(self.away.values()).flatten();
        uncovered.extend(all.clone().filter_map(|saved| match own.get(&saved.name) {
            Some(own) => (own.through < saved.covers()).then(|| own.covers() + 1..=saved.covers()),
            None => (own.len() < MAX_FOLDS).then(|| 1..=saved.covers()),
        }));
        newer.extend(all.filter(|it| own.get(&it.name).is_some_and(|own| own.rank() < it.rank())).cloned());
    }

    /// Whether this copy needs the snapshot of another member to do without the records up to `gone`.
    pub fn lacks(&self, gone: u64) -> bool {
        self.compared.uncovered.iter().any(|positions| positions.contains(&gone))
    }

    /// The same for some of the records up to this position: it may not know which.
    pub fn may_lack(&self, position: u64) -> bool {
        self.compared
            .uncovered
            .iter()
            .any(|positions| !positions.is_empty() && *positions.start() <= position)
    }

    /// Whether another member has a fold, which this copy has not as it does without the record at this position. Nobody may have made a snapshot.
    pub fn is_outdone(&self, position: u64) -> bool {
        self.compared.shortest.is_some_and(|covered| covered < position) && !planted!(UnmadeIgnored)
    }

    /// Whether it has no entry for a fold of a connected member. It may have all records, but would not keep them.
    pub const fn is_blank(&self) -> bool {
        self.compared.is_blank
    }

    /// Whether any copy is known to have a fold, with or without a snapshot.
    pub fn has_any(&self) -> bool {
        let all = self.own.iter().chain(self.heard.values()).chain(self.away.values());
        all.flatten().any(|saved| saved.form != Form::Forgotten)
    }

    /// Whether a node lacks a fold, and may say that it lacks nothing: it can compare itself only with those that it has heard. So it is if
    /// a third member [outdoes](Self::is_outdone) it; or if it [is blank](Self::is_blank), also beside this copy.
    pub fn is_unaware(&self, node: &EntityId) -> bool {
        let is_blank = self.compared.blank.contains(node) && !planted!(BlankCounted);
        is_blank || self.compared.outdone.contains(node) && !planted!(LacksTrusted)
    }

    /// What others hold that replaces what this copy does.
    fn better(&self) -> impl Iterator<Item = (EntityId, &Saved)> {
        self.compared.better.iter().map(|(node, saved)| (*node, saved))
    }

    /// The same, and for each fold that lacks records up to `gone` even with those, the snapshots of older programs that have them.
    /// What the `unawaited` hold may not come, and so takes the place of none.
    fn wanted(&self, gone: u64, unawaited: &[EntityId]) -> impl Iterator<Item = (EntityId, &Saved)> {
        let older = self.compared.older.iter().map(|(node, saved)| (*node, saved));
        let older = older.filter(move |(_, saved)| {
            saved.covers() >= gone
                && covered(self.own.as_ref(), &saved.name) < gone
                && !self.better().any(|(node, other)| {
                    other.name == saved.name && other.covers() >= gone && !unawaited.contains(&node)
                })
        });
        self.better().chain(older)
    }

    /// The snapshots of others that have a greater rank than this copy's, however far they go; also of those that are away.
    pub fn newer(&self) -> impl Iterator<Item = &Saved> {
        self.compared.newer.iter()
    }

    /// What a copy should fetch that has the records up to `applied`, and is to do without those up to `gone`. A snapshot that is ahead
    /// of its records is among them only if it needs one.
    pub fn offers(&self, applied: u64, gone: u64, unawaited: &[EntityId]) -> Offers {
        let mut offers = Offers::new();
        for (node, saved) in self.wanted(gone, unawaited) {
            if saved.covers() <= applied || covered(self.own.as_ref(), &saved.name) < gone {
                offers.entry(saved.clone()).or_default().push(node);
            }
        }
        offers
    }

    /// The snapshots of others that would let this copy remove more of its records up to `applied`, however far ahead they are.
    pub fn for_room(&self, applied: u64) -> impl Iterator<Item = (EntityId, &Saved)> {
        self.better().filter(move |(_, saved)| covered(self.own.as_ref(), &saved.name) < applied)
    }

    /// Whether this copy has all that it can get to do without the records up to this position, which `leader` does not have; but for what
    /// only the `unawaited` hold.
    pub fn cover(&self, position: u64, leader: &EntityId, unawaited: &[EntityId]) -> bool {
        let lacks = |saved: &Saved| covered(self.own.as_ref(), &saved.name) < saved.covers().min(position);
        self.own.is_some()
            && self.heard.contains_key(leader)
            && !self
                .wanted(position, unawaited)
                .any(|(node, saved)| !unawaited.contains(&node) && lacks(saved))
    }

    /// Notes the folds of which a majority of the voters knows by now. Whoever commits anything hears of them from one of those.
    /// And those that a majority has. The `witnesses` are the voters of which it is sure that they lack what they have not named.
    pub fn count(&mut self, me: EntityId, voters: &[EntityId], witnesses: &[EntityId]) {
        if self.compared.counted.as_ref().is_some_and(|counted| *counted == [voters, witnesses]) {
            return;
        }
        self.compared.counted = Some([voters.into(), witnesses.into()]);
        self.compared.behind = self.behind(me, voters, witnesses);
        let Self { own, heard, known, fragile, gap, gaps, .. } = self;
        let (own, heard) = (own.as_ref(), &*heard);
        let is_forgotten = |name: &str| entry(own, name).is_some_and(|it| it.form == Form::Forgotten);
        known.retain(|name| !is_forgotten(name));
        let all = || own.into_iter().chain(heard.values());
        for Saved { name, .. } in all().flatten() {
            if known.contains(name) || known.len() >= MAX_FOLDS || is_forgotten(name) {
                continue;
            }
            let since =
                all().filter_map(|list| entry(Some(list), name)).map(Saved::begins).max().unwrap_or(0);
            let lists = voters.iter().map(|node| if *node == me { own } else { heard.get(node) });
            let knowing = lists.filter_map(|list| entry(list, name)).filter(|it| outlasts(it, since));
            if 2 * knowing.count() > voters.len() {
                known.insert(name.clone());
                fragile.insert(name.clone());
            }
        }
        fragile.retain(|name| {
            let has_it = |node: &&EntityId| {
                let (list, gap) =
                    if **node == me { (own, Some(&*gap)) } else { (heard.get(node), gaps.get(node)) };
                list.into_iter().flatten().any(|saved| saved.name == *name && has(saved, gap))
            };
            known.contains(name) && 2 * voters.iter().filter(has_it).count() <= voters.len()
        });
    }

    /// See [`Compared::behind`]. A voter that is no witness may hold any entry; and of a majority half may be left when a voter has gone.
    fn behind(&self, me: EntityId, voters: &[EntityId], witnesses: &[EntityId]) -> Vec<EntityId> {
        let list = |node: &EntityId| if *node == me { self.own.as_ref() } else { self.heard.get(node) };
        let blank = self.compared.blank.iter().chain(self.compared.is_blank.then_some(&me));
        let blank = Vec::from_iter(blank.filter_map(|node| Some((*node, by_name(list(node)?)))));
        let mut behind = BTreeSet::new();
        for saved in voters.iter().filter(|_| !blank.is_empty()).filter_map(list).flatten() {
            let without = || blank.iter().filter(|(_, list)| is_unnoted(saved, list)).map(|(node, _)| *node);
            if 2 * without().filter(|node| witnesses.contains(node)).count() <= voters.len() {
                behind.extend(without());
            }
        }
        behind.into_iter().collect()
    }

    /// Whether a copy, which may be this one, is known to have an entry for each fold that half of the voters may hold. Ask after
    /// [`Self::count`].
    pub fn has_noted(&self, node: &EntityId, me: EntityId) -> bool {
        let has_said = if *node == me { self.own.is_some() } else { self.has_heard(node) };
        has_said && self.compared.counted.is_some() && !self.compared.behind.contains(node)
    }

    /// The last position that no fold needs: this copy and a majority of the voters have snapshots that go so far.
    pub fn bound(&mut self, me: EntityId, voters: &[EntityId]) -> u64 {
        match &self.compared.bound {
            Some((of, bound)) if of == voters => *bound,
            _ => self.compared.bound.insert((voters.into(), self.find_bound(me, voters))).1,
        }
    }

    fn find_bound(&self, me: EntityId, voters: &[EntityId]) -> u64 {
        let Some(own) = &self.own else { return 0 };
        let all = own.iter().chain(self.better().map(|(_, saved)| saved));
        let bound = |saved: &Saved| {
            let of = |node: &EntityId| {
                covered(if *node == me { Some(own) } else { self.heard.get(node) }, &saved.name)
            };
            let mut held: Vec<u64> = voters.iter().map(of).collect();
            held.sort_unstable_by(|a, b| b.cmp(a));
            let majority = held.get(voters.len() / 2).copied().unwrap_or(0);
            if planted!(TrimmedAlone) { of(&me) } else { majority.min(of(&me)) }
        };
        all.filter(|saved| saved.form != Form::Forgotten).map(bound).min().unwrap_or(u64::MAX)
    }
}

/// By member and fold: how far its snapshot goes, and how many better ones this copy has given up since.
#[derive(Debug, Default)]
pub(super) struct Misses(BTreeMap<(EntityId, String), (u64, u8)>);

impl Misses {
    /// These are about to take the place of what this copy holds.
    pub fn note(&mut self, all: &Snapshots, new: &[Saved]) {
        for old in all.own.iter().flatten().filter(|old| !new.contains(old)) {
            for (node, list) in &all.heard {
                let theirs = covered(Some(list), &old.name);
                if theirs < old.covers() {
                    let (_, count) = self.0.entry((*node, old.name.clone())).or_insert((theirs, 0));
                    *count = count.saturating_add(1);
                }
            }
        }
    }

    /// Forgets those that have got one since, or are gone. Of the others, who has missed too many, and would take what is here now.
    pub fn waiting(&mut self, all: &Snapshots) -> Vec<EntityId> {
        self.0.retain(|(node, name), (theirs, _)| {
            all.heard.get(node).is_some_and(|list| covered(Some(list), name) == *theirs)
        });
        let would_take = |node: &EntityId, name: &str| {
            let own = all.own.iter().flatten().find(|own| own.name == name && own.covers() > 0);
            let theirs = all.heard.get(node).into_iter().flatten().find(|theirs| theirs.name == name);
            own.is_some_and(|own| theirs.is_none_or(|theirs| own.replaces(theirs)))
        };
        let waiting =
            self.0.iter().filter(|((node, name), (_, count))| *count >= MISSES && would_take(node, name));
        waiting.map(|((node, _), _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: [EntityId; 3] = [EntityId([1; 32]), EntityId([2; 32]), EntityId([3; 32])];

    fn saved(through: u64, form: Form) -> Saved {
        Saved { name: "sum".into(), through, form, since: 0 }
    }

    fn blob(through: u64, version: u8) -> Saved {
        saved(through, Form::Blob { version, id: BlobId([7; 32]) })
    }

    fn known(own: &[Saved], others: &[&[Saved]]) -> Snapshots {
        let heard = NODES[1..].iter().zip(others).map(|(node, list)| (*node, list.to_vec())).collect();
        let mut all = Snapshots { heard, ..Snapshots::default() };
        all.hold(own.into());
        all
    }

    #[test]
    fn the_gap_of_another_copy_stays_until_this_one_has_come_so_far_or_that_is_of_another_log() {
        let ends: [fn(&mut Snapshots); 2] = [|all| all.has_records(2, 9), |all| all.forget(|_| true)];
        for end in ends {
            let mut all = known(&[], &[&[]]);
            for said in [9, 0] {
                all.hear_gap(NODES[1], said);
                all.has_records(2, 5);
                assert_eq!(all.gap(), 9);
            }
            end(&mut all);
            all.has_records(2, 5);
            assert_eq!(all.gap(), 2);
        }
    }

    #[test]
    fn a_fold_is_known_from_when_a_majority_holds_it_until_it_is_forgotten() {
        let mut all = known(&[saved(0, Form::Needed)], &[&[saved(0, Form::Forgotten)]]);
        let is_known = |all: &mut Snapshots| {
            all.count(NODES[0], &NODES, &NODES);
            all.known.contains("sum")
        };
        assert!(!is_known(&mut all));
        all.hear(NODES[2], [blob(5, 1)].into(), 0);
        assert!(is_known(&mut all));
        all.forget(|_| true);
        assert!(is_known(&mut all), "they have it on their disks");
        all.hold([saved(7, Form::Needed)].into());
        assert!(is_known(&mut all), "a member that has it open would cease to object to a note");
        all.hold([saved(9, Form::Forgotten)].into());
        assert!(!is_known(&mut all));
    }

    #[test]
    fn an_entry_from_before_a_fold_was_opened_again_does_not_count_as_a_note_of_that() {
        for own in [[saved(10, Form::Needed)], [Saved { since: 10, ..blob(20, 1) }]] {
            for (theirs, counts) in
                [(blob(9, 1), false), (saved(0, Form::Needed), false), (blob(10, 1), true)]
            {
                let mut all = known(&own, &[&[theirs]]);
                all.count(NODES[0], &NODES, &NODES[..2]);
                assert_eq!([all.known.contains("sum"), all.has_noted(&NODES[1], NODES[0])], [counts; 2]);
            }
        }
    }

    /// It costs no snapshot that goes further than the forgetting, however little its maker has.
    #[test]
    fn the_note_that_opens_a_fold_again_is_offered_by_itself() {
        let (note, theirs) = (saved(10, Form::Needed), [Saved { since: 10, ..blob(20, 1) }]);
        for (own, due) in [
            (saved(9, Form::Forgotten), &[note.clone(), blob(20, 1)][..]),
            (blob(5, 1), &[note.clone(), blob(20, 1)]),
            (blob(30, 1), &[saved(10, Form::Needed)]),
            (Saved { since: 10, ..blob(30, 1) }, &[]),
            (saved(25, Form::Forgotten), &[]),
        ] {
            let own = [own];
            assert!(known(&own, &[&theirs]).offers(30, 0, &[]).keys().eq(due), "{own:?}");
        }
    }

    #[test]
    fn a_fold_is_fragile_until_a_majority_has_its_records_or_a_snapshot_of_them() {
        let mut all = known(&[saved(0, Form::Needed)], &[]);
        let is_fragile = |all: &mut Snapshots| {
            all.count(NODES[0], &NODES, &NODES);
            all.fragile().eq(["sum"])
        };
        all.hear(NODES[1], [saved(0, Form::Needed)].into(), 6);
        assert!(is_fragile(&mut all), "only this copy has all records");
        all.hear(NODES[1], [blob(5, 1)].into(), 6);
        assert!(is_fragile(&mut all));
        all.hear(NODES[1], [blob(6, 1)].into(), 6);
        all.has_records(0, 5);
        assert!(is_fragile(&mut all), "this copy has not come so far");
        all.has_records(2, 9);
        assert!(is_fragile(&mut all), "only the other one has a snapshot");
        all.hold([blob(6, 1)].into());
        assert!(!is_fragile(&mut all));
        all.down(NODES[1]);
        assert!(!is_fragile(&mut all), "it has that on its disk");
    }

    #[test]
    fn a_copy_is_outdone_by_one_that_has_all_records_also_while_that_is_away() {
        let mut all = known(&[saved(0, Form::Needed)], &[]);
        all.hear(NODES[1], [saved(0, Form::Needed)].into(), 4);
        assert!(!all.is_outdone(6), "nobody has all that the state needs");
        all.hear_gap(NODES[1], 0);
        all.down(NODES[1]);
        assert!(all.is_outdone(6) && !all.is_outdone(0));
        all.hold([blob(6, 1)].into());
        assert!(!all.is_outdone(6));
        all.hold([saved(6, Form::Forgotten)].into());
        assert!(!all.is_outdone(6));
    }

    #[test]
    fn another_copy_is_outdone_by_one_that_only_this_one_hears() {
        let mut all = known(&[saved(0, Form::Needed)], &[]);
        all.hear(NODES[1], [saved(0, Form::Needed)].into(), 4);
        assert!(!all.is_unaware(&NODES[1]), "no third one has the state");
        all.hear(NODES[2], [blob(6, 1)].into(), 4);
        assert_eq!([1, 2].map(|it| all.is_unaware(&NODES[it])), [true, false]);
        for (held, gap) in [(blob(4, 1), 4), (saved(0, Form::Needed), 0), (saved(7, Form::Forgotten), 4)] {
            all.hear(NODES[1], [held.clone()].into(), gap);
            assert!(!all.is_unaware(&NODES[1]), "{held:?}");
        }
    }

    #[test]
    fn a_copy_is_blank_until_it_has_noted_each_fold_that_is_not_over() {
        let other = Saved { name: "other".into(), ..blob(6, 1) };
        for fold in [saved(5, Form::Needed), blob(5, 1)] {
            for (held, is_blank) in [
                (other.clone(), true),
                (saved(4, Form::Forgotten), true),
                (saved(5, Form::Forgotten), false),
                (saved(5, Form::Needed), false),
                // It would lose against the note that has come before the one at 5.
                (saved(0, Form::Needed), fold.form == Form::Needed),
            ] {
                let (has, held) = ([fold.clone()], [held]);
                assert_eq!(known(&held, &[&has]).is_blank(), is_blank, "{has:?} {held:?}");
                assert_eq!(known(&has, &[&held]).is_unaware(&NODES[1]), is_blank, "{has:?} {held:?}");
            }
        }
    }

    #[test]
    fn a_copy_has_to_note_the_folds_that_half_of_the_voters_may_hold() {
        let has_noted = |others: &[&[Saved]], voters: usize, witnesses: usize| {
            let mut all = known(&[], others);
            all.count(NODES[0], &NODES[..voters], &NODES[..witnesses]);
            all.has_noted(&NODES[0], NODES[0])
        };
        let fold = [blob(5, 1)];
        assert!(has_noted(&[&fold, &[]], 3, 3), "one of three holds it");
        assert!(!has_noted(&[&fold, &[]], 3, 2), "the third one has fallen silent since");
        assert!(!has_noted(&[&fold], 3, 2), "the third one has not spoken");
        assert!(!has_noted(&[&fold], 2, 2), "the third one has gone");
        assert!(has_noted(&[&fold], 1, 1), "no voter holds it");
    }

    #[test]
    fn a_copy_trims_below_what_it_and_a_majority_hold() {
        let bound = |own: &[Saved], others: &[&[Saved]]| known(own, others).bound(NODES[0], &NODES);
        assert_eq!(Snapshots::default().bound(NODES[0], &NODES), 0, "it does not know its folds yet");
        assert_eq!(bound(&[], &[]), u64::MAX);
        assert_eq!(bound(&[], &[&[saved(0, Form::Needed)]]), 0, "another member has a fold");
        assert_eq!(bound(&[blob(9, 1)], &[]), 0);
        assert_eq!(bound(&[blob(9, 1)], &[&[blob(5, 1)], &[blob(7, 1)]]), 7);
        assert_eq!(bound(&[blob(3, 1)], &[&[blob(5, 1)], &[blob(7, 1)]]), 3);
        assert_eq!(bound(&[saved(9, Form::Forgotten)], &[&[blob(9, 1)]]), u64::MAX);
        assert_eq!(bound(&[saved(9, Form::Forgotten)], &[&[saved(10, Form::Needed)]]), 0);
    }

    #[test]
    fn the_bound_follows_each_change_of_the_lists_and_of_the_voters() {
        let mut all = known(&[blob(9, 1)], &[&[blob(5, 1)]]);
        assert_eq!([all.bound(NODES[0], &NODES[..1]), all.bound(NODES[0], &NODES)], [9, 5]);
        all.hear(NODES[2], [blob(7, 1)].into(), 0);
        assert_eq!(all.bound(NODES[0], &NODES), 7);
        all.down(NODES[2]);
        assert_eq!(all.bound(NODES[0], &NODES), 5);
        all.hold([blob(3, 1)].into());
        assert_eq!(all.bound(NODES[0], &NODES), 3);
        all.forget(|_| true);
        assert_eq!(all.bound(NODES[0], &NODES), 0);
    }

    #[test]
    fn a_copy_that_waits_behind_a_base_takes_the_snapshot_of_the_leader_if_that_reaches_it() {
        let new = known(&[], &[&[blob(8, 1)], &[blob(9, 1)]]);
        for (base, best) in [(8, blob(8, 1)), (9, blob(9, 1))] {
            let mut offers = new.offers(0, base, &[]);
            narrow(&mut offers, &NODES[1], base);
            assert_eq!(offers.keys().next_back(), Some(&best));
        }
    }

    #[test]
    fn a_snapshot_that_does_not_come_gives_way_to_one_that_reaches_the_base() {
        let new = known(&[], &[&[blob(9, 1)], &[blob(8, 1)]]);
        let left = |base: u64, stalled: &[u64]| {
            let mut offers = new.offers(0, base, &[]);
            pass_over(&mut offers, &mut stalled.iter().map(|through| blob(*through, 1)).collect(), base);
            narrow(&mut offers, &NODES[1], base);
            offers.keys().map(Saved::covers).collect::<Vec<_>>()
        };
        assert_eq!([left(8, &[]), left(8, &[9]), left(9, &[9]), left(8, &[8, 9])], [[9], [8], [9], [9]]);
    }

    #[test]
    fn a_copy_fetches_what_is_better_and_waits_only_for_that() {
        let behind = known(&[blob(3, 1)], &[&[blob(8, 1)], &[blob(8, 1)]]);
        let offers = Offers::from([(blob(8, 1), NODES[1..].to_vec())]);
        assert_eq!(
            [behind.offers(8, 0, &[]), behind.offers(4, 6, &[]), behind.offers(4, 0, &[])],
            [offers.clone(), offers, Offers::new()]
        );
        assert!(behind.cover(3, &NODES[1], &[]) && !behind.cover(4, &NODES[1], &[]));
        assert!(!known(&[], &[]).cover(4, &NODES[1], &[]), "the leader has not said what it holds");
        let newer = known(&[blob(3, 2)], &[&[blob(8, 1)]]);
        assert!(newer.offers(8, 3, &[]).is_empty() && newer.cover(3, &NODES[1], &[]));
    }

    #[test]
    fn a_copy_fetches_what_only_a_learner_has_but_does_not_wait_for_it() {
        let (new, learner) = (known(&[], &[&[], &[blob(8, 1)]]), &NODES[2..]);
        assert!(!new.cover(6, &NODES[1], &[]) && new.cover(6, &NODES[1], learner));
        assert_eq!(new.offers(6, 6, learner).len(), 1);
    }

    #[test]
    fn the_snapshot_of_an_older_program_gives_way_to_none_that_is_not_awaited() {
        let (updated, learner) = (known(&[blob(3, 2)], &[&[blob(8, 1)], &[blob(9, 2)]]), &NODES[2..]);
        assert!(!updated.cover(6, &NODES[1], learner));
        let mut offers = updated.offers(3, 6, learner);
        narrow(&mut offers, &NODES[1], 6);
        assert!(offers.keys().eq([&blob(8, 1)]));
    }

    /// For all that three copies can hold, of two programs.
    #[test]
    fn a_copy_that_waits_for_a_snapshot_fetches_one_of_a_member_that_it_awaits() {
        const BASE: u64 = 6;
        let blobs =
            [3, 5, 6, 9].into_iter().flat_map(|through| [1, 2].map(|rank| [blob(through, rank)].into()));
        let lists: Vec<Vec<Saved>> = blobs.chain([[].into(), [saved(0, Form::Needed)].into()]).collect();
        let (leader, learner) = (&NODES[1], &NODES[2..]);
        for (own, leaders) in lists.iter().flat_map(|own| lists.iter().map(move |its| (own, its))) {
            for learners in &lists {
                let all = known(own, &[leaders, learners]);
                let mut offers = all.offers(0, BASE, learner);
                put_last(&mut offers, learner);
                narrow(&mut offers, leader, BASE);
                let comes = offers.values().next_back().is_some_and(|from| from.contains(leader));
                assert!(comes || all.cover(BASE, leader, learner), "{own:?}, {leaders:?}, {learners:?}");
            }
        }
    }

    #[test]
    fn a_snapshot_between_two_holes_is_lacking() {
        let behind = known(&[blob(3, 1)], &[&[blob(8, 1)]]);
        assert_eq!([3, 4, 20].map(|hole| behind.may_lack(hole)), [false, true, true]);
        assert!(!known(&[], &[&[saved(0, Form::Needed)]]).may_lack(20), "nobody has one");
    }

    #[test]
    fn for_room_a_copy_takes_a_snapshot_that_is_ahead_only_once() {
        let old = known(&[blob(3, 1)], &[&[blob(8, 1)], &[blob(9, 1)]]);
        assert!(old.for_room(4).eq([(NODES[1], &blob(8, 1)), (NODES[2], &blob(9, 1))]));
        assert_eq!(old.for_room(3).count(), 0, "its own has all of its records");
    }

    #[test]
    fn a_copy_takes_the_snapshot_of_an_older_program_if_no_other_has_what_is_gone() {
        let alone = known(&[blob(3, 2)], &[&[blob(8, 1)]]);
        assert_eq!(alone.offers(3, 6, &[]), Offers::from([(blob(8, 1), [NODES[1]].to_vec())]));
        assert!(!alone.cover(6, &NODES[1], &[]));
        let second = known(&[blob(3, 2)], &[&[blob(8, 1)], &[blob(7, 2)]]);
        assert_eq!(second.offers(3, 6, &[]), Offers::from([(blob(7, 2), [NODES[2]].to_vec())]));
    }

    #[test]
    fn a_member_that_misses_one_snapshot_after_the_other_is_waited_for_until_it_has_one() {
        let (mut all, mut misses) = (known(&[blob(1, 1)], &[&[], &[blob(1, 1)]]), Misses::default());
        for through in 2..2 + u64::from(MISSES) {
            assert!(misses.waiting(&all).is_empty());
            let new = [blob(through, 1)];
            misses.note(&all, &new);
            all.hear(NODES[2], new.to_vec(), 0);
            all.hold(new.into());
        }
        assert_eq!(misses.waiting(&all), [NODES[1]]);
        all.hear(NODES[1], [blob(2, 1)].into(), 0);
        assert!(misses.waiting(&all).is_empty());
    }
}
