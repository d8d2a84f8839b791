//! Every order in which three voters open and forget one fold, within small limits.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::*;

const NODES: [usize; 3] = [0, 1, 2];
const FIRST: Note = Note { generation: 0, stage: Stage::Needed };

/// What the program of a member has of the fold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Program {
    Nothing,
    Opening,
    /// The opening has said `Ok` in this generation.
    Open(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Member {
    note: Note,
    /// The note that its disk is writing.
    writing: Option<Note>,
    program: Program,
    /// A call forgets the fold, and has written this.
    forgets: Option<Option<Note>>,
    /// What the others have said last, unless their link has ended: their note, and whether the fold is open.
    heard: [Option<(Note, bool)>; 3],
    standing: Standing,
    /// The fold was forgotten without an answer from it, and it has run ever since.
    was_passed_over: bool,
}

/// How often each thing may still happen, by member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Limits {
    forgets: [u8; 3],
    opens: [u8; 3],
    restarts: [u8; 3],
    /// That it no longer hears another one.
    cuts: [u8; 3],
    /// Things happen while its disk writes a note. The others take a note as they hear of it, unless they have the fold open.
    is_slow: [bool; 3],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct World {
    members: [Member; 3],
    left: Limits,
    /// The newest note that a call has decided on.
    forgotten: Option<Note>,
}

impl World {
    fn new(left: Limits) -> Self {
        let member = Member {
            note: FIRST,
            writing: None,
            program: Program::Nothing,
            forgets: None,
            heard: [Some((FIRST, false)); 3],
            standing: Standing::default(),
            was_passed_over: false,
        };
        let world = Self { members: [member; 3], left, forgotten: None };
        NODES.into_iter().fold(world, |world, node| world.with(node, |it| it.heard[node] = None))
    }

    /// After a change at one member, which counts anew.
    fn with(mut self, node: usize, change: impl FnOnce(&mut Member)) -> Self {
        let member = &mut self.members[node];
        change(member);
        let word = |node: usize, (note, is_open)| Word {
            node: EntityId([node as u8; 32]),
            votes: true,
            is_alike: true,
            note: Some(note),
            is_full: false,
            is_open,
        };
        let others = Vec::from_iter(NODES.into_iter().filter_map(|it| Some(word(it, member.heard[it]?))));
        member.standing.hear(word(node, member.says()), &others, 3);
        (member.standing.has_word, member.standing.hears_all) = (!others.is_empty(), others.len() == 2);
        self
    }

    fn writes(self, node: usize, note: Note) -> Option<Self> {
        let Member { writing, note: own, .. } = self.members[node];
        let write = |it: &mut Member| match self.left.is_slow[node] {
            true => it.writing = Some(note),
            false => it.note = note,
        };
        (writing.is_none() && own < note).then(|| self.with(node, write))
    }

    fn spends(mut self, limit: impl FnOnce(&mut Limits) -> &mut u8) -> Option<Self> {
        let left = limit(&mut self.left);
        *left = left.checked_sub(1)?;
        Some(self)
    }

    /// What happens by itself at a member, sooner or later.
    fn progress(self, node: usize, next: &mut Vec<Self>) {
        let member = self.members[node];
        for from in NODES.into_iter().filter(|it| *it != node) {
            let says = Some(self.members[from].says());
            if member.heard[from] != says {
                let world = self.with(node, |it| it.heard[from] = says);
                let is_prompt = !self.left.is_slow[node] && member.program == Program::Nothing;
                let due = world.members[node].standing.due(true).filter(|_| is_prompt);
                next.push(due.and_then(|note| world.writes(node, note)).unwrap_or(world));
            }
        }
        next.extend(member.writing.map(|note| self.with(node, |it| (it.note, it.writing) = (note, None))));
        for has in [true, false] {
            next.extend(member.standing.due(has).and_then(|note| self.writes(node, note)));
        }
        if member.program == Program::Opening {
            let (note, is_over) = member.standing.opening();
            next.extend(self.writes(node, note));
            next.extend(is_over.then(|| self.with(node, |it| it.program = Program::Open(note.generation))));
        }
        for is_patient in [true, false].into_iter() {
            next.extend(self.forgetting(node, is_patient));
        }
    }

    fn forgetting(mut self, node: usize, is_patient: bool) -> Option<Self> {
        let Member { standing, heard, forgets, .. } = self.members[node];
        match standing.forgetting(forgets?, is_patient) {
            Step::Write(note) => {
                if note.is_forgotten() && self.forgotten < Some(note) {
                    self.forgotten = Some(note);
                    for other in NODES.into_iter().filter(|it| *it != node) {
                        let has_answered = heard[other].is_some_and(|(its, _)| its == note.harmless());
                        assert!(has_answered || !is_patient, "{self:#?}");
                        self.members[other].was_passed_over |= !has_answered;
                    }
                }
                self.members[node].forgets = Some(Some(note));
                self.writes(node, note)
            }
            Step::Wait => None,
            Step::Refuse(_) => Some(self.with(node, |it| it.forgets = None)),
            Step::Done => {
                let has_forgotten = |it: &&Member| Some(it.note) >= standing.newest && it.note != FIRST;
                assert!(self.members.iter().filter(has_forgotten).count() >= 2, "`Ok` too early: {self:#?}");
                Some(self.with(node, |it| it.forgets = None))
            }
        }
    }

    /// What its program may do, and what may befall it.
    fn chance(self, node: usize, next: &mut Vec<Self>) {
        let member = self.members[node];
        if member.program == Program::Nothing {
            let opens = self.spends(|it| &mut it.opens[node]);
            next.extend(opens.map(|world| world.with(node, |it| it.program = Program::Opening)));
        } else {
            next.push(self.with(node, |it| it.program = Program::Nothing));
        }
        if member.forgets.is_none() {
            let forgets = self.spends(|it| &mut it.forgets[node]);
            next.extend(forgets.map(|world| world.with(node, |it| it.forgets = Some(None))));
        } else {
            next.push(self.with(node, |it| it.forgets = None));
        }
        if let Some(world) = self.spends(|it| &mut it.cuts[node]) {
            let heard = NODES.into_iter().filter(|from| member.heard[*from].is_some());
            next.extend(heard.map(|from| world.with(node, |it| it.heard[from] = None)));
        }
        if let Some(world) = self.spends(|it| &mut it.restarts[node]) {
            let new = Member { note: member.note, heard: [None; 3], ..Self::new(self.left).members[0] };
            next.push(world.with(node, |it| *it = Member { standing: Standing::default(), ..new }));
        }
    }

    fn check(&self, is_at_rest: bool) {
        for member in &self.members {
            assert!(member.note.generation <= 2, "it goes to and fro: {self:#?}");
            if let Program::Open(generation) = member.program {
                let is_overruled = self.forgotten.is_some_and(|it| it.generation >= generation);
                assert!(!is_overruled || member.was_passed_over, "an open fold is forgotten: {self:#?}");
                assert!(!member.note.is_forgotten() || member.note.generation < generation, "{self:#?}");
                assert!(!is_at_rest || member.note.stage == Stage::Needed, "it stays away: {self:#?}");
            }
            let waits = member.forgets.is_some() || member.program == Program::Opening;
            assert!(!is_at_rest || !waits && member.note == self.members[0].note, "it stands: {self:#?}");
        }
    }
}

impl Member {
    fn says(&self) -> (Note, bool) {
        (self.note, self.program != Program::Nothing)
    }
}

/// The newest notes with which the members have come to rest.
fn exhaust(limits: Limits) -> BTreeSet<Note> {
    let first = World::new(limits);
    let key = |world: &World| BuildHasherDefault::<DefaultHasher>::default().hash_one(world);
    let (mut seen, mut ends) = (BTreeSet::from([key(&first)]), BTreeSet::new());
    let (mut stack, mut next) = (Vec::from([first]), Vec::new());
    while let Some(world) = stack.pop() {
        NODES.into_iter().for_each(|node| world.progress(node, &mut next));
        world.check(next.is_empty());
        ends.extend(next.is_empty().then_some(world.members[0].note));
        NODES.into_iter().for_each(|node| world.chance(node, &mut next));
        stack.extend(next.drain(..).filter(|it| seen.insert(key(it))));
    }
    ends
}

/// A call that is given up leaves it needed, ending or forgotten; an opening behind that leaves it needed again.
fn ends_in_all_ways(limits: Limits) {
    let ends = exhaust(limits);
    let mut ways = Vec::from(Stage::ALL.map(|(stage, _)| Note { stage, ..FIRST }));
    ways.push(Note { generation: 1, ..FIRST });
    assert!(ways.iter().all(|it| ends.contains(it)), "{ends:?}");
}

/// Member 0 forgets it, and member 1 opens it.
const ONE_EACH: Limits =
    Limits { forgets: [1, 0, 0], opens: [0, 1, 0], restarts: [0; 3], cuts: [0; 3], is_slow: [false; 3] };

#[test]
fn a_fold_is_opened_on_the_member_that_forgets_it() {
    ends_in_all_ways(Limits { opens: [1, 0, 0], is_slow: [true, false, false], ..ONE_EACH });
}

#[test]
fn a_fold_is_opened_by_a_member_that_the_other_one_may_not_hear() {
    ends_in_all_ways(Limits { cuts: [1, 0, 0], ..ONE_EACH });
}

#[test]
fn a_fold_is_opened_by_a_member_that_was_away() {
    ends_in_all_ways(Limits { restarts: [0, 1, 0], ..ONE_EACH });
}

#[test]
#[ignore = "two million states"]
fn so_it_is_with_slow_disks_or_a_second_call() {
    let slow = Limits { is_slow: [true, true, false], ..ONE_EACH };
    ends_in_all_ways(Limits { cuts: [1, 0, 0], ..slow });
    ends_in_all_ways(Limits { restarts: [0, 1, 0], ..slow });
    ends_in_all_ways(Limits { forgets: [1, 0, 1], ..ONE_EACH });
}

fn word(node: u8, note: Option<Note>) -> Word {
    Word { node: EntityId([node; 32]), votes: true, is_alike: true, note, is_full: false, is_open: false }
}

#[test]
fn a_member_without_a_place_holds_up_no_forgetting_and_helps_no_opening() {
    for (stage, is_agreed) in [(Stage::Needed, false), (Stage::Ending, true), (Stage::Forgotten, true)] {
        let (note, mut standing) = (Some(Note { generation: 1, stage }), Standing::default());
        standing.hear(word(1, note), &[Word { is_full: true, ..word(2, None) }], 3);
        assert_eq!([standing.agreed == note, standing.is_promised], [is_agreed; 2]);
    }
}

#[test]
fn the_promise_of_a_member_that_has_other_voters_does_not_count() {
    let [ending, forgotten] = [Stage::Ending, Stage::Forgotten].map(|stage| Note { stage, ..FIRST });
    for (is_alike, step) in [(false, Step::Wait), (true, Step::Write(forgotten))] {
        let mut standing = Standing { has_word: true, ..Standing::default() };
        standing.hear(word(1, Some(ending)), &[Word { is_alike, ..word(2, Some(ending)) }], 3);
        assert_eq!(standing.forgetting(Some(ending), false), step);
    }
}

#[test]
fn a_note_is_found_in_the_name_of_its_file_and_in_no_other() {
    let name = "n".repeat(64);
    for (stage, _) in Stage::ALL {
        let note = Note { generation: u64::MAX, stage };
        let file = note.file(7, &name).expect("it is not the first");
        assert!(file.len() <= 100 && Saved::in_file(&file).is_none());
        assert_eq!(Note::in_file(&file), Some((7, &*name, note)));
    }
    for file in ["00000007.sum", "00000007.sum.0.again", "00000007.sum.0.needed", "7.sum.1.again"] {
        assert_eq!(Note::in_file(file), None, "{file}");
    }
}
