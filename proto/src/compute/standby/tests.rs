// Where bugs are planted, one test calls the others.
#![cfg_attr(feature = "planted", allow(dead_code))]

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::ledger::ANSWERS;
use super::*;
use crate::bus::{Position, ProducerId};
use crate::daemon::{Cell, Effect, Image, MAX_INBOX, Output, Ran, Source};
use crate::entropy::Entropy;
use crate::identity::EntityId;
use crate::storage::Ticket;

fn node(n: usize) -> EntityId {
    EntityId([n as u8 + 1; 32])
}

fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

fn bytes(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_le_bytes())
}

fn call(token: u64, since: u64) -> Call {
    Call { from: node(9), token: u128::from(token).to_le_bytes(), since }
}

fn input(call: Call) -> Record {
    Record::Input(Input { call: Some(call), bytes: Bytes::new() })
}

fn joined(n: usize, zone: &str, kind: &str) -> Record {
    Record::Joined { node: node(n), zone: zone.into(), kind: kind.into() }
}

/// Terms of this number, as a program on a node says them.
fn draft(n: usize, number: u8, publishes: &[&str]) -> Draft {
    let publishes = publishes.iter().map(|names| (*names).into()).collect();
    Draft { patron: node(n), digest: [number; 32], publishes, title: Bytes::new(), is_spawned: true }
}

/// A ledger, and the position of its last record.
#[derive(Default)]
struct Log(Ledger, u64);

impl Log {
    fn add(&mut self, record: Record) -> Result<(), Refused> {
        self.1 += 1;
        self.0.handle_record(self.1, self.1, record)
    }

    /// With one member, which has taken over.
    fn led() -> (Self, Scribe) {
        let (mut log, scribe) = (Self::default(), Scribe::new(1));
        assert_eq!(log.add(Record::Terms(draft(0, 0, &["total"]))), Ok(()));
        assert_eq!((log.add(joined(0, "", "Total")), log.add(scribe.lead(node(0)))), (Ok(()), Ok(())));
        (log, scribe)
    }

    /// Commits an image that has all inputs.
    fn commit(&mut self, scribe: &mut Scribe, image: Image) {
        let image = Image { cursors: [origin(self.1)].into_iter().collect(), ..image };
        for record in scribe.commit(Chunks::of(&image), []) {
            assert_eq!(self.add(record), Ok(()));
        }
    }
}

/// A member of the storm. Nobody tells it that it leads no longer.
#[derive(Default)]
struct Member {
    term: u64,
    scribe: Option<Scribe>,
    cell: Option<Cell<()>>,
    /// The daemon's value: how many events it has had.
    count: u64,
    answers: Vec<(u64, Answer)>,
    committing: Option<Ticket>,
    /// What it has appended and the log does not have yet, each with the term in which it did so.
    outbox: VecDeque<(u64, Record)>,
}

impl Member {
    fn elected(&mut self, me: EntityId, term: u64) {
        let scribe = Scribe::new(term);
        self.outbox.push_back((term, scribe.lead(me)));
        (self.term, self.scribe, self.cell) = (term, Some(scribe), None);
    }

    /// Gives its cell all that there is, and does what that wants. The daemon says and answers its count at each event.
    fn work(&mut self, ledger: &Ledger, published: u64) {
        let (Some(cell), Some(scribe)) = (&mut self.cell, &mut self.scribe) else { return };
        let plant = Source { by: node(8), name: "plant".into(), part: "plant".into() };
        let events = (1..=published).map(|n| (plant.clone(), Position::new(1, n)));
        for from in events.chain(ledger.inputs(0).map(|(at, _)| origin(at))) {
            assert_eq!(cell.handle_event(0, from, (), 0), Ok(()));
        }
        while let Some(effect) = cell.poll_effect() {
            match effect {
                Effect::Restore(ticket, state) => {
                    self.count = number(&state);
                    cell.handle_restored(0, ticket);
                }
                Effect::Run(ticket, events) => {
                    let mut ran = Ran { events: events.len(), ..Ran::default() };
                    self.answers.clear();
                    for event in events.iter() {
                        self.count += 1;
                        let count = bytes(self.count);
                        ran.outputs.push(("total".into(), count.clone()));
                        self.answers.extend(position(&event.from).map(|at| (at, Ok(count))));
                    }
                    cell.handle_ran(0, ticket, Ran { state: bytes(self.count), ..ran });
                }
                Effect::Commit(ticket, image) => {
                    let (term, records) =
                        (self.term, scribe.commit(Chunks::of(&image), self.answers.drain(..)));
                    self.outbox.extend(records.into_iter().map(|record| (term, record)));
                    self.committing = Some(ticket);
                }
                Effect::Send(output) => cell.handle_delivered(0, output.sequence),
                Effect::Aside(aside) => panic!("{aside:?}"),
            }
        }
    }

    /// Its oldest record gets into the log. `newest` is the highest term of which a take-over has counted.
    fn submit(&mut self, log: &mut Log, newest: &mut u64) {
        let Some((term, record)) = self.outbox.pop_front() else { return };
        let (leads, commits) =
            (matches!(record, Record::Lead { .. }), matches!(record, Record::Commit { .. }));
        let counts = log.add(record).is_ok();
        if counts && (leads || commits) {
            assert!(term >= *newest, "the leader of term {term} is heard behind that of {newest}");
            *newest = term;
        }
        if term != self.term || !(leads || commits) {
            return;
        }
        if !counts {
            self.cell = None;
        } else if leads {
            let image = self.scribe.as_mut().expect("it was elected").resume(&log.0, &Image::default());
            self.cell = Some(Cell::new(term, image));
        } else {
            let ticket = self.committing.take().expect("it waits for this");
            self.cell.as_mut().expect("it runs the daemon").handle_committed(0, ticket);
        }
    }
}

/// Three members take over from each other at any moment, their records come late, and calls are made again at any of them.
fn storm(seed: u64) {
    let mut random = Entropy::new(&[seed as u8; 32], "standby");
    let (mut log, mut members) = (Log::default(), <[Member; 3]>::default());
    assert_eq!(log.add(joined(0, "", "Total")), Ok(()));
    assert_eq!(log.add(Record::Terms(draft(0, 0, &["total"]))), Ok(()));
    let (mut term, mut newest, mut published, mut calls) = (0, 0, 0, 0);
    for _ in 0..400 {
        let n = random.below(3) as usize;
        let member = &mut members[n];
        match random.below(32) {
            0 => {
                term += 1;
                member.elected(node(n), term);
            }
            1 => published += 1,
            2 => {
                member.outbox.push_back((0, input(call(calls, 0))));
                calls += 1;
            }
            3 if calls > 0 => member.outbox.push_back((0, input(call(random.below(calls), 0)))),
            4..16 => member.work(&log.0, published),
            _ => member.submit(&mut log, &mut newest),
        }
    }
    members[0].elected(node(0), term + 1);
    loop {
        members.iter_mut().for_each(|member| member.work(&log.0, published));
        if members.iter().all(|member| member.outbox.is_empty()) {
            break;
        }
        members.iter_mut().for_each(|member| member.submit(&mut log, &mut newest));
    }

    let (ledger, all) = (&log.0, published + calls);
    assert_eq!(ledger.image().map_or(0, |image| number(&image.state)), all, "each event counts once");
    let mut said = Vec::new();
    for (first, run) in ledger.outputs("total", 0, ProducerId(7)) {
        said.extend((first..).zip(run.events()).map(|(at, event)| (at, event.seq, number(event.body))));
    }
    assert!(said.iter().copied().eq((1..=all).map(|n| (n, n, n))), "{said:?}");
    let answer = |token| ledger.answer(&call(token, 0)).cloned().expect("it is kept").expect("a count");
    let mut answers: Vec<u64> = (0..calls).map(|token| number(&answer(token))).collect();
    answers.sort_unstable();
    answers.dedup();
    assert_eq!(answers.len() as u64, calls, "each call has an answer of its own");
}

#[cfg_attr(not(feature = "planted"), test)]
fn each_event_counts_once_whoever_takes_over() {
    (0..40).for_each(storm);
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_lost_voter_gives_way_only_to_a_member_and_to_that_in_the_furthest_zone() {
    let mut log = Log::default();
    for (n, zone) in ["@eu/1", "@us/1", "@asia/1", "@eu/2", "@asia/2"].into_iter().enumerate() {
        assert_eq!(log.add(joined(n, zone, "Total")), Ok(()));
    }
    assert_eq!(log.add(joined(5, "@moon", "Other")), Err(Refused::Kind("Total".into())));
    let voters = [0, 1, 2].map(node);
    let with = |spares: &[EntityId]| log.0.replace(&voters, Some(node(2)), spares);
    assert_eq!(with(&[3, 4, 5].map(node)), Some([0, 1, 4].map(node).to_vec()));
    assert_eq!(with(&[node(3)]), Some([0, 1, 3].map(node).to_vec()));
    assert_eq!(with(&[node(5)]), None, "of two that are left neither could take over");
}

#[cfg_attr(not(feature = "planted"), test)]
fn members_leave_in_an_order_and_get_no_vote_until_they_join_again() {
    let mut log = Log::default();
    (0..4).for_each(|n| assert_eq!(log.add(joined(n, "", "Total")), Ok(())));
    for n in [3, 1, 3] {
        assert_eq!(log.add(Record::Leaves { node: node(n) }), Ok(()));
    }
    let before = |log: &Log| [0, 1, 3].map(|n| log.0.leaving_before(&node(n)));
    let voters = |log: &Log| log.0.replace(&[0, 1, 2].map(node), Some(node(1)), &[node(3)]);
    assert_eq!((before(&log), voters(&log)), ([None, Some(vec![node(3)]), Some(vec![])], None));
    let heirs = |voters: &[EntityId]| [3, 1].map(|n| log.0.heir(&node(n), voters));
    assert_eq!(heirs(&[3, 1, 0].map(node)), [Some(node(0)); 2]);
    assert_eq!(heirs(&[3, 1].map(node)), [Some(node(1)), None], "the lead goes one way");
    assert_eq!(log.add(joined(3, "", "Total")), Ok(()));
    assert_eq!(before(&log), [None, Some(vec![]), None]);
    assert_eq!(voters(&log), Some([0, 2, 3].map(node).to_vec()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_call_whose_answer_may_be_forgotten_does_not_run_again() {
    let (mut log, mut scribe) = Log::led();
    let since = log.1;
    for token in 0..=ANSWERS.0 as u64 {
        assert_eq!(log.add(input(call(token, since))), Ok(()));
    }
    assert!(log.0.waits(&call(0, since)));
    log.commit(&mut scribe, Image::default());
    assert_eq!(log.add(input(call(0, since))), Err(Refused::Stale));
    assert_eq!(log.add(input(call(1, since))), Ok(()), "its answer is kept");
    assert_eq!(log.0.inputs(0).count(), 0);
    assert_eq!(log.add(input(call(u64::MAX, log.1))), Ok(()), "it began later");
    assert_eq!(log.0.inputs(0).count(), 1);
}

#[cfg_attr(not(feature = "planted"), test)]
fn inputs_and_outputs_have_their_bounds() {
    let (mut log, mut scribe) = Log::led();
    let long = Bytes::from(vec![7; MAX_INBOX / 8]);
    let told = || Record::Input(Input { call: None, bytes: long.clone() });
    (0..8).for_each(|_| assert_eq!(log.add(told()), Ok(())));
    assert_eq!(log.add(told()), Err(Refused::Full));
    for sequence in 1..=17 {
        let outbox = [Output { sequence, to: "total".into(), body: long.clone() }].into();
        log.commit(&mut scribe, Image { sequence, outbox, ..Image::default() });
    }
    assert_eq!(log.add(told()), Ok(()));
    let firsts = |had| log.0.outputs("total", had, ProducerId(7)).into_iter().map(|(first, _)| first);
    assert!(firsts(0).eq(3..=17) && firsts(15).eq(16..=17) && firsts(17).count() == 0);
}

#[cfg_attr(not(feature = "planted"), test)]
fn channels_begin_anew_once_for_each_new_number_of_the_log() {
    let (mut log, mut scribe) = Log::led();
    let mut sequence = 0;
    let mut kept_behind = |from, to| {
        assert_eq!(log.add(Record::Number { from, to, node: node(1), grants: Vec::new() }), Ok(()));
        sequence += 1;
        let outbox = [Output { sequence, to: "total".into(), body: Bytes::new() }].into();
        log.commit(&mut scribe, Image { sequence, outbox, ..Image::default() });
        let runs = log.0.outputs("total", 0, ProducerId(7));
        assert_eq!(runs[0].0, 1);
        runs.iter().map(|(_, run)| u64::from(run.len())).sum::<u64>()
    };
    assert_eq!([kept_behind(None, 4), kept_behind(None, 4)], [1, 2]);
    assert_eq!([kept_behind(Some(4), 8), kept_behind(Some(4), 8)], [1, 2]);
    assert_eq!(kept_behind(None, 4), 3, "that one comes late");
}

#[cfg_attr(not(feature = "planted"), test)]
fn the_ledger_knows_where_the_last_sixteen_recoveries_were_made() {
    let (mut log, _) = Log::led();
    for to in 0..18_u64 {
        assert_eq!(
            log.add(Record::Number { from: to.checked_sub(1), to, node: node(1), grants: Vec::new() }),
            Ok(())
        );
    }
    assert_eq!(log.add(Record::Number { from: Some(16), to: 17, node: node(2), grants: Vec::new() }), Ok(()));
    let known = [0, 1, 16, 17].map(|number| log.0.recovered_on(number).map(|(node, _)| node));
    assert_eq!(known, [None, Some(node(1)), Some(node(1)), None]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn only_the_first_take_over_behind_a_recovery_counts_with_a_lower_epoch() {
    let (mut log, _) = Log::led();
    let (lead, number) = (
        |epoch| Scribe::new(epoch).lead(node(0)),
        |from, to| Record::Number { from, to, node: node(0), grants: Vec::new() },
    );
    let before = [lead(9), number(None, 1), lead(3)].map(|record| log.add(record));
    assert_eq!(before, [Ok(()), Ok(()), Err(Refused::Deposed)]);
    let behind = [number(Some(1), 2), lead(3), lead(2), lead(4)].map(|record| log.add(record));
    assert_eq!(behind, [Ok(()), Ok(()), Err(Refused::Deposed), Ok(())]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_a_leader_puts_off_counts_behind_a_stop_and_until_the_next_commit() {
    let (mut log, first) = Log::led();
    let source = |name: &str| Source { by: node(5), name: name.into(), part: "*".into() };
    let put_off = |name| first.put_off(vec![(source(name), Position::new(3, 9))]).unwrap();
    assert_eq!(first.put_off(vec![origin(1)]), None, "inputs wait in the ledger");
    let mut second = Scribe::new(2);
    for record in [Record::Stop, put_off("early"), Record::Start, second.lead(node(1))] {
        assert_eq!(log.add(record), Ok(()));
    }
    assert_eq!(log.add(put_off("late")), Err(Refused::Deposed));
    let cursors = second.resume(&log.0, &Image::default()).cursors;
    assert!(cursors.is_put_off(&source("early")) && cursors.len() == 1);
    assert_eq!(cursors.get(&source("early")), Some(&Position::new(3, 0)));
    log.commit(&mut second, Image::default());
    assert!(!second.resume(&log.0, &Image::default()).cursors.is_put_off(&source("early")));
}

#[cfg_attr(not(feature = "planted"), test)]
fn only_chunks_that_changed_are_written_and_an_image_counts_with_all_of_them() {
    let (mut log, mut scribe) = Log::led();
    let mut state = vec![0; 3 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut state);
    log.commit(&mut scribe, Image { state: state.clone().into(), ..Image::default() });

    let mut next = Scribe::new(2);
    assert_eq!(log.add(next.lead(node(1))), Ok(()));
    let before = next.resume(&log.0, &Image::default());
    assert!(before.state == state && log.0.moves() == 1);
    *state.last_mut().expect("it is long") ^= 1;
    let after = Image { state: state.into(), ..before.clone() };
    let [chunk, commit] = <[Record; 2]>::try_from(next.commit(Chunks::of(&after), [])).expect("one is new");
    assert_eq!(log.add(commit.clone()), Err(Refused::Torn));
    assert!(log.0.image() == Some(before));
    assert_eq!((log.add(chunk), log.add(commit)), (Ok(()), Ok(())));
    assert!(log.0.image() == Some(after));
}

#[cfg_attr(not(feature = "planted"), test)]
fn behind_a_stop_no_step_counts_until_it_is_started_and_taken_over() {
    let (mut log, mut scribe) = Log::led();
    assert_eq!((log.add(input(call(0, 0))), log.add(Record::Stop)), (Ok(()), Ok(())));
    assert_eq!(log.add(input(call(1, 0))), Err(Refused::Stopped));
    assert_eq!(log.add(Scribe::new(2).lead(node(1))), Err(Refused::Stopped));
    let step = scribe.commit(Chunks::of(&Image::default()), []);
    for _ in 0..2 {
        step.iter().for_each(|record| assert_eq!(log.add(record.clone()), Err(Refused::Deposed)));
        assert_eq!(log.add(Record::Start), Ok(()));
    }
    assert_eq!((log.add(scribe.lead(node(0))), log.add(Record::Start)), (Ok(()), Ok(())));
    step.into_iter().for_each(|record| assert_eq!(log.add(record), Ok(())));
    assert!(log.0.waits(&call(0, 0)));
}

#[cfg_attr(not(feature = "planted"), test)]
fn replaced_terms_come_back_only_by_a_node_that_has_said_the_present_ones() {
    let (mut log, _) = Log::led();
    let mut say = |n, number| (log.add(Record::Terms(draft(n, number, &["total"]))), log.0.edition());
    assert_eq!(say(1, 0), (Ok(()), 1));
    assert_eq!(say(0, 1), (Ok(()), 2));
    assert_eq!([say(1, 0), say(7, 0)], [(Err(Refused::Replaced), 2), (Err(Refused::Replaced), 2)]);
    assert_eq!(say(2, 1), (Ok(()), 2));
    assert_eq!(say(0, 0), (Ok(()), 3), "the update is undone");
    assert_eq!([say(2, 1), say(1, 0)], [(Err(Refused::Replaced), 3), (Ok(()), 3)]);
    let brought = Draft { is_spawned: false, ..draft(0, 2, &["total"]) };
    assert_eq!(log.add(Record::Terms(brought.clone())), Err(Refused::Replaced));
    assert_eq!(Log::default().add(Record::Terms(brought)), Ok(()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn replaced_terms_are_revived_only_over_the_edition_that_was_meant() {
    let (mut log, _) = Log::led();
    let terms = |n, number| Record::Terms(draft(n, number, &["total"]));
    let revives = |edition| Record::Revives { digest: [0; 32], edition };
    assert_eq!([log.add(terms(1, 1)), log.add(terms(1, 2))], [Ok(()), Ok(())]);
    assert_eq!([log.add(revives(2)), log.add(terms(0, 0))], [Err(Refused::Replaced), Err(Refused::Replaced)]);
    assert_eq!([log.add(revives(3)), log.add(terms(0, 1))], [Ok(()), Err(Refused::Replaced)]);
    assert_eq!((log.add(terms(0, 0)), log.0.edition()), (Ok(()), 4));
}

#[cfg_attr(not(feature = "planted"), test)]
fn behind_new_terms_a_step_counts_only_after_a_take_over_and_each_name_keeps_its_channel() {
    let (mut log, mut scribe) = Log::led();
    let refused = log.add(Record::Terms(draft(1, 1, &["*", "total"])));
    assert_eq!(refused, Err(Refused::Republishes("total".into(), "*".into())));
    assert_eq!(log.add(Record::Terms(draft(1, 0, &["total"]))), Ok(()));
    log.commit(&mut scribe, Image::default());

    assert_eq!(log.add(Record::Terms(draft(1, 1, &["total", "*"]))), Ok(()));
    for record in scribe.commit(Chunks::of(&Image::default()), []) {
        assert_eq!(log.add(record), Err(Refused::Deposed));
    }
    assert_eq!(log.add(scribe.lead(node(0))), Ok(()));
    let said = |sequence, to: &str| Output { sequence, to: to.into(), body: Bytes::new() };
    let outbox = [said(1, "total"), said(2, "other")].into();
    log.commit(&mut scribe, Image { sequence: 2, outbox, ..Image::default() });
    assert_eq!(["total", "*"].map(|names| log.0.outputs(names, 0, ProducerId(7)).len()), [1, 1]);
}

/// `cargo test -p net-proto --features planted --lib standby`
#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use crate::planted::{ALL, Bug, choose};

    let tests: [fn(); 2] = [
        each_event_counts_once_whoever_takes_over,
        a_lost_voter_gives_way_only_to_a_member_and_to_that_in_the_furthest_zone,
    ];
    let fails = || tests.into_iter().any(|test| std::panic::catch_unwind(test).is_err());
    assert!(!fails(), "without a bug");
    for (bug, name, _) in ALL.iter().filter(|(bug, ..)| bug.of_standby()) {
        choose(*bug);
        let is_found = fails();
        choose(Bug::None);
        assert!(is_found, "{name}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn nobody_goes_on_behind_an_image_of_another_version() {
    let (mut ledger, epoch, hash) = (Ledger::default(), 1, [7; 32]);
    let old = [
        Record::Lead { epoch, node: node(0) },
        Record::Chunk { epoch, hash, bytes: Bytes::from_static(b"ndi\x01") },
        Record::Commit { epoch, head: vec![hash], state: Vec::new() },
    ];
    for (position, record) in (1..).zip(old) {
        assert_eq!(ledger.handle_record(position, 0, record), Ok(()));
    }
    let joined = Record::Joined { node: node(1), zone: "a".into(), kind: "b".into() };
    for (position, record) in (4..).zip([joined, Record::Lead { epoch: 2, node: node(1) }]) {
        assert_eq!(ledger.handle_record(position, 0, record), Err(Refused::Version(1)));
    }
}
