//! Snapshots of folds, as the copies of a log know them: who holds which, which ones a copy should fetch, and how far that lets it trim.
//!
//! Nobody decides anything here. Each copy holds one snapshot of each fold, says so, and fetches any that [replaces](Saved::replaces) it.

#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::notes::{Note, Standing, Standings, Word};
use super::quorum::{is_majority, of_majority};
use crate::exchange::BlobId;
use crate::identity::EntityId;

/// The folder with the snapshots, within that of a copy.
pub const SNAPSHOTS: &str = "snapshots";
/// Most folds of which the copies of a log know.
pub const MAX_FOLDS: usize = 255;
/// A member is waited for that has missed so many snapshots of a fold in a row.
const MISSES: u8 = 4;
/// So often the pause doubles that ends such a wait.
const RESTS: u8 = 10;

/// What a copy holds of a fold.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Saved {
    /// The fold's name: 1 to 64 letters, digits, `-` and `_`.
    pub name: String,
    /// Position of the last record in the snapshot. 0 without one.
    pub through: u64,
    /// What there is.
    pub form: Form,
    /// In the list of a copy: whether the fold is still needed there. Else the first one, as a snapshot is the same whoever holds it.
    pub note: Note,
}

/// What the folder of a copy has of snapshots, by the names and lengths of their files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FoundSnapshots {
    /// Of the newest one of each fold, together.
    pub bytes: u64,
    /// Each fold that is needed has one that reaches this position: 0 if one has none, `u64::MAX` if no fold is needed.
    pub through: u64,
}

/// What there is of a fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// No snapshot.
    Empty,
    /// A snapshot.
    Blob {
        /// Its rank: the version of the state, or more if an update of that was ever taken back.
        version: u8,
        /// By which it is fetched and checked.
        id: BlobId,
    },
}

impl Saved {
    /// Whether a fold can have this name.
    pub fn is_name(name: &str) -> bool {
        (1..=64).contains(&name.len())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    }

    /// What a copy holds of a fold without a snapshot.
    pub fn empty(name: &str) -> Self {
        Self { name: name.into(), through: 0, form: Form::Empty, note: Note::default() }
    }

    /// Its file in the folder [`SNAPSHOTS`] of a copy, if the number of that one's files ends with `log`. The name has room for three bytes of an id.
    pub fn file(&self, log: u32) -> String {
        let form = match self.form {
            Form::Empty => "needed".into(),
            Form::Blob { version, id: BlobId([a, b, c, ..]) } => {
                format!("{version:02x}-{a:02x}{b:02x}{c:02x}")
            }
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
            None if through == "0" => Form::Empty,
            None => return None,
        };
        let saved = Self { through: u64::from_str_radix(through, 16).ok()?, form, ..Self::empty(name) };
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
        !self.note.is_forgotten() && self.covers() < position
    }

    /// Whether this entry says that its fold is needed, and a copy that holds `own` does not know better.
    fn counts_beside(&self, own: Option<&Self>) -> bool {
        !self.note.is_forgotten() && own.is_none_or(|own| !own.note.is_forgotten() || own.note < self.note)
    }

    /// The rank of the snapshot; 0 if it is none.
    pub const fn rank(&self) -> u8 {
        if let Form::Blob { version, .. } = self.form { version } else { 0 }
    }
}

/// The snapshots that a copy should hold in the place of what it does, and who holds them; by name, and for each name the best one last.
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
    offers.retain(|saved, from| has_one(from) || !found.contains(&saved.name));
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

/// Whom a copy hears, for what it [counts](Snapshots::count).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roll {
    pub voters: Vec<EntityId>,
    /// Those of them of which it is sure that they lack what they have not named,
    pub witnesses: Vec<EntityId>,
    /// and those of these that know of no later voters. While they are a majority, each majority in use has one of them.
    pub alike: Vec<EntityId>,
    /// The nodes that have a link and do not answer.
    pub silent: Vec<EntityId>,
    /// Each member answers, has said what it holds, and has no later list.
    pub hears_all: bool,
    /// So has its leader, whose gap decides whether this copy goes on without records; or it cannot wait for that.
    pub knows_gap: bool,
    /// See [`Standings::answered`].
    pub answered: u64,
    /// See [`Standings::reached`].
    pub reached: u64,
}

/// What this copy and those that it can talk to hold.
#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// `None`: its folder was not read yet.
    own: Option<Vec<Saved>>,
    heard: BTreeMap<EntityId, Vec<Saved>>,
    /// What members said last that it cannot talk to any more.
    away: BTreeMap<EntityId, Vec<Saved>>,
    standings: Standings,
    /// Folds of which a majority of the voters was seen to know, until this copy hears that they are forgotten.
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
    /// What others hold that replaces what this copy does,
    better: Vec<(EntityId, Saved)>,
    /// what goes further but is of an older program,
    older: Vec<(EntityId, Saved)>,
    /// and what is of a newer one.
    newer: Vec<Saved>,
    /// Whether another member needs a fold for which this copy keeps nothing yet.
    is_unprotected: bool,
    /// The positions for which a snapshot of another member, also of one that is away, stands in, and that of this copy does not.
    uncovered: Vec<RangeInclusive<u64>>,
    /// How far the shortest snapshot here goes, among the folds that another member [has], also one that is away.
    shortest: Option<u64>,
    /// The others of which the same is short of their gap.
    outdone: Vec<EntityId>,
    /// Whether this copy [has not noted](is_unnoted) a fold that a connected one has, and the others of which that is so.
    is_blank: bool,
    blank: Vec<EntityId>,
    /// The roll for which it has [counted](Snapshots::count), and the last [bound](Snapshots::bound) with its voters.
    counted: Option<Roll>,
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

/// Whether a copy with this entry and this [gap](Snapshots::gap) *has* the fold: it could compute the state from its own disk alone.
fn has(saved: &Saved, gap: Option<&u64>) -> bool {
    !saved.note.is_forgotten() && saved.covers() >= gap.copied().unwrap_or(0)
}

/// Whether a copy with this list lacks what such an entry has noted. It would remove the records that the fold needs; or help it to open in
/// a generation that may be forgotten.
fn is_unnoted(saved: &Saved, list: &BTreeMap<&String, &Saved>) -> bool {
    list.get(&saved.name).map_or(list.len() < MAX_FOLDS, |held| held.note < saved.note.harmless())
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

    pub const fn standings(&self) -> &Standings {
        &self.standings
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
        let Compared {
            better,
            older,
            newer,
            is_unprotected,
            uncovered,
            shortest,
            outdone,
            is_blank,
            blank,
            ..
        } = &mut self.compared;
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
            let same = own.get(&saved.name).copied();
            if !saved.counts_beside(same) || same.is_none() && own.len() >= MAX_FOLDS {
                continue;
            }
            *is_unprotected |= same.is_none_or(|own| own.note.is_forgotten());
            let saved = Saved { note: Note::default(), ..saved.clone() };
            if saved.form != Form::Empty && same.is_none_or(|own| saved.replaces(own)) {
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
                Some(held) => saved.counts_beside(Some(held)).then(|| held.covers()),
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
        uncovered.extend(all.clone().filter_map(|saved| {
            match own.get(&saved.name) {
                Some(own) => (own.covers() < saved.covers() && saved.counts_beside(Some(own)))
                    .then(|| own.covers() + 1..=saved.covers()),
                None => (own.len() < MAX_FOLDS).then(|| 1..=saved.covers()),
            }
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
        all.flatten().any(|saved| !saved.note.is_forgotten())
    }

    /// Whether a node lacks a fold, and may say that it lacks nothing: it can compare itself only with those that it has heard. So it is if
    /// a third member [outdoes](Self::is_outdone) it; or if it [is blank](Self::is_blank), also beside this copy.
    pub fn is_unaware(&self, node: &EntityId) -> bool {
        let is_blank = self.compared.blank.contains(node) && !planted!(BlankCounted);
        is_blank || self.compared.outdone.contains(node) && !planted!(LacksTrusted)
    }

    /// What others hold that replaces what this copy does.
    pub fn better(&self) -> impl Iterator<Item = (EntityId, &Saved)> {
        self.compared.better.iter().map(|(node, saved)| (*node, saved))
    }

    /// Where the oldest snapshot ends that may have a successor: another member has one, or its fold is `open` on this node.
    pub fn oldest_to_replace(&self, open: &[String]) -> Option<u64> {
        let names = BTreeSet::from_iter(self.better().map(|(_, saved)| &saved.name).chain(open));
        let own = self.own.iter().flatten().filter(|it| names.contains(&it.name) || planted!(IdleFoldCounts));
        own.map(Saved::covers).filter(|through| *through > 0).min()
    }

    /// The [better](Self::better) ones, and for each fold that lacks records up to `gone` even with those, the snapshots of older programs that have them.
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

    /// Whether this copy, whose records begin behind `gone`, has all of a fold so far, and would not behind that `base`: no snapshot that
    /// it holds goes so far.
    pub fn would_part(&self, gone: u64, base: u64) -> bool {
        // Not by its own notes: it may have been away when a fold came or went.
        let is_used = |standing: &Standing| standing.newest().is_some_and(|note| !note.is_forgotten());
        let mut used = self.standings.folds.iter().filter(|(_, standing)| is_used(standing));
        used.any(|(name, _)| (gone..base).contains(&covered(self.own.as_ref(), name)))
    }

    /// The folds that are open on this node have changed.
    pub fn count_anew(&mut self) {
        self.compared.counted = None;
    }

    /// Notes the folds of which a majority of the voters knows by now. Whoever commits anything hears of them from one of those.
    /// And those that a majority has. `open` has the folds that are open on a node. Whether the [standings](Self::standings) have changed.
    pub fn count<'a>(&mut self, me: EntityId, roll: Roll, open: impl Fn(&EntityId) -> &'a [String]) -> bool {
        if self.compared.counted.as_ref() == Some(&roll) {
            return false;
        }
        self.compared.counted = Some(roll.clone());
        let Roll { voters, witnesses, .. } = &roll;
        self.compared.behind = self.behind(me, voters, witnesses);
        let standings = self.stand(me, &roll, open);
        let before = core::mem::replace(&mut self.standings, standings);
        let Self { own, heard, standings, known, fragile, gap, gaps, .. } = self;
        for (name, standing) in &standings.folds {
            let generation = |note: Option<Note>| note.map(|it| it.generation);
            let agreed = generation(standing.agreed());
            let is_new = !known.contains(name) && known.len() < MAX_FOLDS;
            if standing.newest().is_some_and(Note::is_forgotten) {
                known.remove(name);
            } else if agreed == generation(standing.newest())
                && (is_new || known.contains(name) && agreed > generation(before.of(name).agreed()))
            {
                known.insert(name.clone());
                fragile.insert(name.clone());
            }
        }
        fragile.retain(|name| {
            let least = standings.of(name).agreed().map_or(0, |it| it.generation);
            let has_it = |node: &&EntityId| {
                let (list, gap) = if **node == me {
                    (own.as_ref(), Some(&*gap))
                } else {
                    (heard.get(node), gaps.get(node))
                };
                entry(list, name).is_some_and(|saved| has(saved, gap) && saved.note.generation >= least)
            };
            known.contains(name) && !is_majority(voters.iter().filter(has_it).count(), voters.len())
        });
        *standings != before
    }

    /// What comes of the standings by the notes in the lists.
    fn stand<'a>(&self, me: EntityId, roll: &Roll, open: impl Fn(&EntityId) -> &'a [String]) -> Standings {
        let open = |node| BTreeSet::from_iter(if roll.silent.contains(node) { &[] } else { open(node) });
        let all = [(&me, self.own.as_deref().unwrap_or_default())].into_iter();
        let all = all.chain(self.heard.iter().map(|(node, list)| (node, &list[..])));
        let all = Vec::from_iter(all.map(|(node, list)| (node, by_name(list), open(node))));
        let has_word = self.own.is_some() && is_majority(roll.witnesses.len(), roll.voters.len());
        let Roll { hears_all, answered, reached, .. } = *roll;
        let mut standings = Standings { has_word, hears_all, answered, reached, ..Standings::default() };
        for name in BTreeSet::from_iter(all.iter().flat_map(|(_, list, _)| list.keys().copied())) {
            let words = Vec::from_iter(all.iter().map(|(node, list, open)| Word {
                node: **node,
                votes: roll.voters.contains(node),
                is_alike: roll.alike.contains(node),
                note: list.get(name).map(|it| it.note),
                is_full: !list.contains_key(name) && list.len() >= MAX_FOLDS,
                is_open: open.contains(name),
            }));
            let mut standing = self.standings.folds.get(name).copied().unwrap_or_default();
            standing.hear(words[0], &words[1..], roll.voters.len());
            // Once it is forgotten, the leader may have removed what the state needs next. And the note of a member that is cut off would
            // outlast a fold that is closed meanwhile.
            let is_forgotten = standing.newest().is_some_and(Note::is_forgotten);
            let is_sure = if is_forgotten { roll.knows_gap } else { has_word || planted!(ReopenedAlone) };
            let has_it = is_sure && all[0].1.get(name).is_some_and(|own| has(own, Some(&self.gap)));
            // A new fold may begin behind records that are gone, and only its snapshot says so: notes must not make its majority.
            let mut entries = all.iter().filter_map(|(_, list, _)| list.get(name));
            let is_due = |due: &Note| *due != Note::default() || entries.any(|it| it.form == Form::Empty);
            let due = standing.due(has_it).filter(is_due).filter(|_| self.own.is_some() && !words[0].is_full);
            standings.due.extend(due.map(|it| (name.clone(), it)));
            standings.folds.insert(name.clone(), standing);
        }
        standings
    }

    /// See [`Compared::behind`]. A voter that is no witness may hold any entry; and of a majority half may be left when a voter has gone.
    fn behind(&self, me: EntityId, voters: &[EntityId], witnesses: &[EntityId]) -> Vec<EntityId> {
        let list = |node: &EntityId| if *node == me { self.own.as_ref() } else { self.heard.get(node) };
        let blank = self.compared.blank.iter().chain(self.compared.is_blank.then_some(&me));
        let blank = Vec::from_iter(blank.filter_map(|node| Some((*node, by_name(list(node)?)))));
        let mut behind = BTreeSet::new();
        for saved in voters.iter().filter(|_| !blank.is_empty()).filter_map(list).flatten() {
            let without = || blank.iter().filter(|(_, list)| is_unnoted(saved, list)).map(|(node, _)| *node);
            if !is_majority(without().filter(|node| witnesses.contains(node)).count(), voters.len()) {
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
        let Some(own) = self.own.as_ref().filter(|_| !self.compared.is_unprotected) else { return 0 };
        let bound = |saved: &Saved| {
            let of = |node: &EntityId| {
                covered(if *node == me { Some(own) } else { self.heard.get(node) }, &saved.name)
            };
            let majority = of_majority(voters.iter().map(of), voters.len()).unwrap_or(0);
            if planted!(TrimmedAlone) { of(&me) } else { majority.min(of(&me)) }
        };
        own.iter().filter(|saved| !saved.note.is_forgotten()).map(bound).min().unwrap_or(u64::MAX)
    }
}

/// By member and fold: the snapshots that it has not got.
#[derive(Debug, Default)]
pub(super) struct Misses(BTreeMap<(EntityId, String), Missed>);

#[derive(Debug)]
struct Missed {
    /// How far its own one goes.
    theirs: u64,
    /// How many better ones this copy has given up since, and since the log last rested.
    count: u8,
    /// How often it was waited for until the log rested.
    rests: u8,
}

impl Misses {
    /// These are about to take the place of what this copy holds.
    pub fn note(&mut self, all: &Snapshots, new: &[Saved]) {
        let stays = |old: &Saved| {
            new.iter().any(|it| (it.through, it.form, &it.name) == (old.through, old.form, &old.name))
        };
        for old in all.own.iter().flatten().filter(|old| !stays(old)) {
            for (node, list) in &all.heard {
                let theirs = covered(Some(list), &old.name);
                if theirs < old.covers() {
                    let first = Missed { theirs, count: 0, rests: 0 };
                    let missed = self.0.entry((*node, old.name.clone())).or_insert(first);
                    missed.count = missed.count.saturating_add(1);
                }
            }
        }
    }

    /// No records have come for a while, so nobody is waited for any more.
    pub fn rest(&mut self) {
        for missed in self.0.values_mut() {
            missed.rests = RESTS.min(missed.rests + u8::from(missed.count >= MISSES));
            missed.count = 0;
        }
    }

    /// How many seconds that takes. It doubles while a member gets none: records may come in bursts, with pauses that are too short for a fetch.
    pub fn seconds_to_rest(&self) -> u64 {
        let waiting = self.0.values().filter(|it| it.count >= MISSES && !planted!(PauseEndsWait));
        1 << waiting.map(|it| it.rests).max().unwrap_or(0)
    }

    /// Forgets those that have got one since, or are gone. Of the others, who has missed too many, and would take what is here now.
    pub fn waiting(&mut self, all: &Snapshots) -> Vec<EntityId> {
        self.0.retain(|(node, name), missed| {
            all.heard.get(node).is_some_and(|list| covered(Some(list), name) == missed.theirs)
        });
        let would_take = |node: &EntityId, name: &str| {
            let own = all.own.iter().flatten().find(|own| own.name == name && own.covers() > 0);
            let theirs = all.heard.get(node).into_iter().flatten().find(|theirs| theirs.name == name);
            own.is_some_and(|own| theirs.is_none_or(|theirs| own.replaces(theirs)))
        };
        let waiting =
            self.0.iter().filter(|((node, name), missed)| missed.count >= MISSES && would_take(node, name));
        waiting.map(|((node, _), _)| *node).collect()
    }
}
