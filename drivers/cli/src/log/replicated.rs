//! `net log status`, `elect`, `prefer`, `members` and `recover`: replicated logs, through the nodes that have them open.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use net_sdk::call::Cause;
use net_sdk::log::{Stall, Status};
use net_sdk::{EntityId, Mesh, RemoteLog, pred};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::args::LogNamed;
use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, printable, several};
use crate::visit;

/// A member that does not answer for so long is left out.
const PATIENCE: Duration = Duration::from_secs(3);
/// So long a log has after an order to show a leader.
const ELECTION: Duration = Duration::from_secs(10);
/// Most nodes that are asked.
const ASKED: usize = 64;
/// What is left to do after a recovery.
pub(super) const RECOVERED: &str = "Recovered. Stop all other nodes of the log, also those that only read, move its folder away there, and keep that until you have compared the records; \
    then `net log members` lets them vote. Programs have to open their channels and buses on the log again.";

/// What is wanted, with nodes as they were named.
pub enum Order {
    Status,
    Elect(String),
    Prefer(Option<String>),
    Members(Vec<String>),
    Recover { from: String, is_anyway: bool },
}

/// How the log stands at each node that answered.
pub(super) type Answers = BTreeMap<EntityId, Status>;

/// The commands. Each ends with how the log stands.
pub async fn run(log: LogNamed, order: Order, config: &Config, output: Output) -> Result<()> {
    let work = async |mesh: &Mesh| {
        let mut answers = survey(mesh, &log.name).await?;
        let named = |node: &String| visit::named(mesh, node);
        let at = async |node| Ok::<_, Failure>(mesh.connect(node).await?.log(&log.name));
        let asked = best(&answers).map_or_else(|| mesh.id(), |(node, _)| node);
        if !matches!(order, Order::Status | Order::Recover { .. }) {
            is_one(&answers)?;
        }
        let call = match &order {
            Order::Status => None,
            Order::Elect(node) => Some(at(asked).await?.elect(named(node)?)),
            Order::Prefer(node) => Some(at(asked).await?.prefer(node.as_ref().map(named).transpose()?)),
            Order::Members(nodes) => {
                Some(at(asked).await?.members(nodes.iter().map(named).collect::<Result<Vec<_>>>()?))
            }
            Order::Recover { from, is_anyway } => {
                let node: EntityId = named(from)?;
                // That node may be cut off from a majority that is well.
                if is_led(&answers, node) {
                    return Err(led().remedy("`net log members` replaces voters that are gone"));
                }
                has_no_majority(mesh, &answers, answers.get(&node).and_then(|own| own.log))?;
                if !is_anyway {
                    is_best_copy(mesh, &log.name, &answers, node)?;
                }
                Some(at(node).await?.recover())
            }
        };
        if let Some(call) = call {
            call.within(Duration::from_secs(log.within)).await.map_err(refused)?;
            answers = survey_when_led(mesh, &log.name).await?;
        }
        if matches!(order, Order::Recover { .. }) {
            output.note(RECOVERED);
        }
        show(mesh, &log.name, &answers, output)
    };
    visit::ask(&log.at, config, output, work).await
}

fn led() -> Failure {
    Failure::new(Code::Refused, "the log has a leader, so a majority is there")
}

/// Fails if the mesh shows a copy that has, or may have, confirmed records which that of this node lacks.
fn is_best_copy(mesh: &Mesh, name: &str, answers: &Answers, node: EntityId) -> Result<()> {
    let shown = |node| visit::shown(mesh, node);
    if let Some(leader) = answers.values().find_map(|it| it.leader) {
        let what = format!(
            "{} leads another log of this name, which may be this one after a recovery",
            shown(leader)
        );
        return Err(Failure::new(Code::Refused, what)
            .remedy("compare their folders, and go on with that log; or stop its nodes, or say --anyway"));
    }
    if let Some((other, (_, end))) = has_more(answers, node) {
        let what = format!("{} has records that this copy lacks, up to {end}", shown(other));
        return Err(Failure::new(Code::Refused, what)
            .remedy("recover the log from that node; or compare their folders, and say --anyway"));
    }
    if let Some(closed) = mesh.find_nodes(pred!(replica({ name }) == 2)).first() {
        let what = format!("{} has a copy, and has not opened it", shown(closed.id));
        return Err(Failure::new(Code::Refused, what)
            .remedy("open the log there; or compare the folders, and say --anyway"));
    }
    if let Some(mute) = unanswered(answers, node) {
        let what = format!("{} has not said which records it has", shown(mute));
        return Err(Failure::new(Code::Unreachable, what).remedy(
            "try again when `net log status` shows its copy; or compare the folders, and say --anyway",
        ));
    }
    Ok(())
}

/// A node that hears a majority of the voters of this log, or of any. That elects a leader when its disks let it. A voter that has more records
/// and another list does not count: it would refuse this node, which goes by an old list. It says nothing about the others, as its own may not be committed.
fn with_majority(answers: &Answers, log: Option<u64>) -> Option<EntityId> {
    let voters = |it: &Status| BTreeSet::from_iter(it.voters());
    let has_majority = |it: &Status| {
        let is_ahead =
            |other: &Status| other.log == it.log && other.end > it.end && voters(other) != voters(it);
        let mut view = it.clone();
        view.members
            .iter_mut()
            .for_each(|member| member.is_heard &= !answers.get(&member.node).is_some_and(is_ahead));
        view.hears_majority()
    };
    let all = answers.iter().filter(|(_, it)| log.is_none_or(|log| Some(log) == it.log));
    all.filter(|(_, it)| has_majority(it)).map(|(node, _)| *node).next()
}

/// Fails if there is such a node.
fn has_no_majority(mesh: &Mesh, answers: &Answers, log: Option<u64>) -> Result<()> {
    let Some(node) = with_majority(answers, log) else { return Ok(()) };
    let what = format!(
        "{} hears a majority of the voters, which would go on beside a recovered copy",
        visit::shown(mesh, node)
    );
    Err(Failure::new(Code::Refused, what)
        .remedy("make room on disks that are full, or stop the nodes that are to be given up"))
}

/// Fails if a node in reach knows of a leader or a majority of a log of this name, or if all refuse to say.
pub(super) async fn is_leaderless(mesh: &Mesh, name: &str) -> Result<()> {
    // Nobody else may be left.
    _ = visit::learn(mesh).await;
    let answers = match survey(mesh, name).await {
        Err(why) if why.code == Code::Refused => return Err(why),
        answers => answers.unwrap_or_default(),
    };
    if answers.values().all(|status| status.leader.is_none()) {
        return has_no_majority(mesh, &answers, None);
    }
    Err(led().remedy(
        "`--restore` makes this copy a member again. If the log that runs is not the one that you want, stop its nodes first",
    ))
}

/// Whether anybody knows of a leader of the log that this node has; of any log, if the node has not said which one that is.
fn is_led(answers: &Answers, node: EntityId) -> bool {
    let own = answers.get(&node);
    answers.values().any(|status| status.leader.is_some() && own.is_none_or(|own| own.log == status.log))
}

/// The node whose copy of the same log ends with the newest record, if that is of a later term than this one's last or stands further
/// on; and its term and position. Where the two disagree, either copy may have confirmed records that the other lacks.
fn has_more(answers: &Answers, node: EntityId) -> Option<(EntityId, (u64, u64))> {
    let own = answers.get(&node)?;
    let ends = answers.iter().filter(|(_, it)| it.log == own.log).filter_map(|(id, it)| Some((*id, it.end?)));
    let (term, position) = own.end.unwrap_or_default();
    ends.filter(|(_, end)| end.0 > term || end.1 > position).max_by_key(|(_, end)| *end)
}

/// A copy that could not be compared though its node may run: that of this node, or of a member that it hears.
fn unanswered(answers: &Answers, node: EntityId) -> Option<EntityId> {
    let heard = answers.get(&node).into_iter().flat_map(|own| &own.members).filter(|it| it.is_heard);
    heard.map(|it| it.node).chain([node]).find(|it| !answers.contains_key(it))
}

/// Whether a node, whose answer is `theirs`, has another log than the one with this status.
pub(super) fn is_stranger(status: &Status, node: EntityId, theirs: &Status) -> bool {
    theirs.log.is_some() && theirs.log != status.log || status.strangers.contains(&node)
}

/// Fails if two logs of the name have a leader: one command would use the one, and the next the other.
pub(super) fn is_one(answers: &Answers) -> Result<()> {
    let led = || answers.iter().filter(|(_, it)| it.leader.is_some());
    if !led().any(|(_, one)| led().any(|(node, other)| is_stranger(one, *node, other))) {
        return Ok(());
    }
    Err(Failure::new(Code::Partial, "several logs have this name, and a leader each")
        .remedy("`net log status` shows each. Compare their records, and stop the nodes of all but one"))
}

pub(super) fn refused(error: net_sdk::CallError) -> Failure {
    if matches!(error.cause(), Cause::Refused(RemoteLog::ANOTHER, _)) {
        let what = "the log was recovered or founded anew, so records may be missing";
        return Failure::new(Code::NotVerified, what).remedy("`net log tail -r` says what it has now");
    }
    let is_denied = *error.cause() == Cause::NotAllowed;
    let failure = Failure::from(error);
    if is_denied {
        return failure.remedy(
            "it takes the right to `host` the log's name, and to `read` it, `write` it or, for `recover`, `force` it: see `net grant`",
        );
    }
    if failure.code == Code::MayHaveRun {
        return failure.remedy(
            "a change may still come about. `net log status` says whether the log has a leader, and `net log tail -r` what it has",
        );
    }
    failure
}

/// Asks all who have the log open. At least one has answered.
pub(super) async fn survey(mesh: &Mesh, name: &str) -> Result<Answers> {
    let mut asking = JoinSet::new();
    // With the value 2 a node has a copy that is not open.
    for found in mesh.find_nodes(pred!(replica({ name }) && replica({ name }) != 2)).into_iter().take(ASKED) {
        let (mesh, name) = (mesh.clone(), name.to_string());
        asking.spawn(tokio::time::timeout(PATIENCE, async move {
            let status = mesh.connect(found.id).await?.log(&name).status().await.map_err(refused)?;
            Ok::<_, Failure>((found.id, status))
        }));
    }
    let what = format!("no node answers that has the replicated log `{}` open", printable(name));
    let mut failure =
        Failure::new(Code::Unreachable, what).remedy("`net nodes` shows a tag `replica:NAME` for each");
    let mut answers = Answers::new();
    for answer in asking.join_all().await.into_iter().flatten() {
        match answer {
            Ok((node, status)) => _ = answers.insert(node, status),
            Err(why) => failure = why,
        }
    }
    if answers.is_empty() { Err(failure) } else { Ok(answers) }
}

/// The same after an order. A leader that has lost its vote by that resigns, so an election may be under way.
async fn survey_when_led(mesh: &Mesh, name: &str) -> Result<Answers> {
    let until = Instant::now() + ELECTION;
    loop {
        let answers = survey(mesh, name).await?;
        if answers.iter().any(|(node, it)| it.leader == Some(*node)) || Instant::now() >= until {
            return Ok(answers);
        }
        tokio::time::sleep(ELECTION / 100).await;
    }
}

/// Who knows most: the leader, or else who follows it, or is furthest.
pub(super) fn best(answers: &Answers) -> Option<(EntityId, &Status)> {
    let all = answers.iter().map(|(node, status)| (*node, status));
    all.max_by_key(|(node, it)| {
        (
            it.leader.is_some(),
            it.log.is_some(),
            it.term,
            it.leader == Some(*node),
            it.stall().is_none(),
            it.committed,
        )
    })
}

fn show(mesh: &Mesh, name: &str, answers: &Answers, output: Output) -> Result<()> {
    let Some((_, status)) = best(answers) else { return Ok(()) };
    table(mesh, name, answers, status, output);
    // Nothing says which one is the right one: a recovery raises the term, too.
    for (node, other) in answers {
        if other.leader == Some(*node) && is_stranger(status, *node, other) {
            table(mesh, name, answers, other, output);
        }
    }
    is_well(answers, status)
}

/// Fails if the log with this status cannot confirm records, or is not the only one.
fn is_well(answers: &Answers, status: &Status) -> Result<()> {
    match (status.leader, status.log) {
        (Some(_), _) if status.is_blocked => is_one(answers).and_then(|()| {
            Err(Failure::new(Code::Partial, "the log has a leader, but too few voters can write")
                .remedy("make room on disks that are full, and bring back voters that hang, do not answer or have the wrong folder"))
        }),
        (Some(_), _) => is_one(answers),
        (None, None) if answers.values().any(|it| !it.awaited.is_empty()) => {
            Err(Failure::new(Code::Partial, "no node that answers has a copy of the log, but one that does not may have all its records")
                .remedy("start the nodes that do not answer, and open the log there"))
        }
        (None, None) if answers.values().any(|it| !it.dissenters.is_empty()) => {
            Err(Failure::new(Code::Partial, "the log is not founded, as some nodes wait for one that exists, or for other voters")
                .remedy("bring a copy back, or open the log with the same `existing` and `voters` on all nodes"))
        }
        (None, None) => {
            Err(Failure::new(Code::Partial, "the log is not founded yet").remedy("open it on more nodes"))
        }
        (None, Some(_)) if is_majority_lost(answers, status) => {
            Err(Failure::new(Code::Partial, "the log has no leader, and too many voters have lost their copies to elect one")
                .remedy("`net log recover` on the node that has most"))
        }
        (None, log @ Some(_)) if with_majority(answers, log).is_some() => {
            Err(Failure::new(Code::Partial, "the log has no leader, though a majority of its voters is there")
                .remedy("an election may be under way. Else make room on disks that are full, and look after those that hang"))
        }
        (None, Some(_)) => Err(Failure::new(Code::Partial, "the log has no leader").remedy(
            "bring a majority of its voters back with their copies. If those are lost for good: `net log recover`",
        )),
    }
}

/// Whether a voter of the log with this status has lost the copy that had its vote, by its own word or by that status.
fn has_lost_vote(answers: &Answers, status: &Status, node: EntityId) -> bool {
    let says = |status: &Status| status.members.iter().any(|it| it.node == node && it.has_lost_vote);
    let is_new = |own: &Status| own.log == status.log && (says(own) || own.end.is_some_and(|end| end.1 == 0));
    let has_vote = status.voters().any(|voter| voter == node);
    says(status) || status.leader.is_none() && has_vote && answers.get(&node).is_some_and(is_new)
}

/// Whether the other voters are no majority, wherever they are.
fn is_majority_lost(answers: &Answers, status: &Status) -> bool {
    let lost = status.voters().filter(|node| has_lost_vote(answers, status, *node)).count();
    lost > 0 && 2 * lost >= status.voters().count()
}

/// What is known of a node with this name: for programs, and for people.
fn describe(answers: &Answers, status: &Status, node: EntityId, name: Option<String>) -> (Value, String) {
    let (member, own) = (status.members.iter().find(|member| member.node == node), answers.get(&node));
    let has_lost_vote = has_lost_vote(answers, status, node);
    let role = match member {
        _ if own.is_some_and(|own| is_stranger(status, node, own)) => "stranger",
        _ if status.leader == Some(node) => "leader",
        Some(member) if member.votes && !has_lost_vote => "voter",
        Some(_) => "learner",
        None => "waiting",
    };
    let (lag, time) = member.map_or((None, None), |member| (member.lag, member.lag_time));
    let (is_full, stall) = (own.is_some_and(|own| own.is_full), own.and_then(Status::stall));
    let (aside, lacks_snapshot) = (own.map(|own| own.aside), status.without_snapshot.contains(&node));
    let (is_sole_archive, is_unnoted) =
        (status.sole_archives.contains(&node), status.unnoted.contains(&node));
    let gaps = own.map(|own| {
        Vec::from_iter(own.gaps.iter().map(|it| json!({"first": it.start, "last": it.end.saturating_sub(1)})))
    });
    let fields = json!({
        "id": node.to_string(), "name": name, "role": role, "answers": own.is_some(),
        "committed": own.map(|own| own.committed), "end": own.and_then(|own| own.end), "full": is_full, "aside": aside,
        "stall": stall.map(|why| why.to_string()), "lag_records": lag, "lag_seconds": time.map(|time| time.as_secs_f64()),
        "lacks_snapshot": lacks_snapshot, "sole_archive": is_sole_archive, "unnoted": is_unnoted, "gaps": gaps,
    });
    let mut says = vec![match (lag, time, own) {
        (Some(0), Some(_), _) => "up to date".into(),
        (.., Some(Status { end: Some((_, 0)), .. })) => "its copy is empty".into(),
        (Some(lag), Some(time), _) => {
            format!("{} and {:.1} s behind", several(lag, "record"), time.as_secs_f64())
        }
        (.., Some(Status { committed, end: Some((term, end)), .. })) => {
            format!("committed up to {committed}, ends at {end} of term {term}")
        }
        (.., Some(own)) => format!("committed up to {}", own.committed),
        _ => "nobody knows how far it is".into(),
    }];
    says.extend(has_lost_vote.then(|| "has lost its vote".into()));
    says.extend(lacks_snapshot.then(|| "lacks a snapshot".into()));
    says.extend(is_unnoted.then(|| "has yet to read or write its folder `snapshots`".into()));
    says.extend(is_sole_archive.then(|| "has records that no voter has".into()));
    says.extend(
        gaps.map(|all| all.len() as u64).filter(|n| *n > 0).map(|n| format!("has {}", several(n, "gap"))),
    );
    says.extend(own.is_none().then(|| "does not answer".into()));
    // That nobody has a leader is said once.
    let stall = stall.filter(|why| *why != Stall::Leaderless || status.leader.is_some());
    says.extend(stall.map(|why| why.to_string()));
    says.extend(aside.filter(|n| *n > 0).map(|n| format!("{} set aside", several(n, "record"))));
    says.extend((status.preferred == Some(node)).then(|| "preferred".into()));
    (fields, format!("{role:8}  {}", says.join(", ")))
}

/// The members of the log with this status, and all others that have answered.
fn table(mesh: &Mesh, name: &str, answers: &Answers, status: &Status, output: Output) {
    let mut nodes: Vec<EntityId> = status.members.iter().map(|member| member.node).collect();
    let rest: Vec<_> = answers.keys().chain(&status.awaited).filter(|node| !nodes.contains(node)).collect();
    nodes.extend(rest);
    let row = |node| {
        let (fields, says) = describe(answers, status, node, visit::name(mesh, node));
        (fields, (visit::shown(mesh, node), says))
    };
    let (members, rows): (Vec<_>, Vec<_>) = nodes.into_iter().map(row).unzip();
    let id = |node: Option<EntityId>| node.map(|node| node.to_string());
    output.emit(&json!({
        "event": "status", "log": name, "leader": id(status.leader), "term": status.term, "committed": status.committed,
        "preferred": id(status.preferred), "placed": status.is_placed, "members": members,
    }));
    let rows: Vec<_> = rows.iter().map(|(node, says)| (node.as_str(), says.clone())).collect();
    output.table(
        &format!("{}: term {}, committed up to {}", printable(name), status.term, status.committed),
        &rows,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_not_enough_while_too_few_voters_can_write() {
        let (node, mut status) = (EntityId([1; 32]), Status::default());
        (status.log, status.leader) = (Some(7), Some(node));
        let code =
            |status: &Status| is_well(&[(node, status.clone())].into(), status).err().map(|it| it.code);
        assert_eq!(code(&status), None);
        status.is_blocked = true;
        assert_eq!(code(&status), Some(Code::Partial));
    }

    #[test]
    fn the_gaps_of_a_member_are_those_that_it_has_told_itself() {
        let ([archive, whole, mute], mut answers) = ([1, 2, 3].map(|n| EntityId([n; 32])), Answers::new());
        answers.entry(archive).or_default().gaps = vec![1..18, 40..41];
        let status = answers.entry(whole).or_default().clone();
        let shown = |node| {
            let (fields, says) = describe(&answers, &status, node, None);
            (fields["gaps"].clone(), says.split(", ").find(|it| it.contains("gap")).map(String::from))
        };
        let both = json!([{"first": 1, "last": 17}, {"first": 40, "last": 40}]);
        assert_eq!(shown(archive), (both, Some("has 2 gaps".into())));
        assert_eq!([whole, mute].map(shown), [(json!([]), None), (Value::Null, None)]);
    }

    #[test]
    fn more_nodes_are_no_remedy_while_some_wait_for_another_log() {
        let (node, mut status) = (EntityId([1; 32]), Status::default());
        status.dissenters.push(EntityId([2; 32]));
        let failure = is_well(&[(node, status.clone())].into(), &status).unwrap_err();
        assert!(format!("{failure:?}").contains("`existing`"));
    }

    #[test]
    fn a_node_that_did_not_answer_is_not_recovered_beside_a_leader() {
        let [leader, stranger, mute] = [1, 2, 3].map(|n| EntityId([n; 32]));
        let mut answers = Answers::new();
        for (node, log, leader) in [(leader, 7, Some(leader)), (stranger, 8, None)] {
            let status = answers.entry(node).or_default();
            (status.log, status.leader) = (Some(log), leader);
        }
        assert_eq!([leader, stranger, mute].map(|node| is_led(&answers, node)), [true, false, true]);
    }

    #[test]
    fn recovery_is_no_remedy_while_a_majority_is_heard() {
        let nodes = [1, 2, 3].map(|n| EntityId([n; 32]));
        for (heard, lost, is_there) in [(3, 0, true), (2, 0, true), (1, 0, false), (3, 2, false)] {
            let member = |n: usize| json!({"node": nodes[n], "votes": true, "has_lost_vote": n + lost > 2, "is_to_vote": true, "is_heard": n < heard});
            let status: Status =
                serde_json::from_value(json!({"log": 7, "members": ([0, 1, 2].map(member))}))
                    .expect("a status");
            let answers = Answers::from([(nodes[0], status.clone())]);
            assert_eq!(with_majority(&answers, Some(7)).is_some(), is_there);
            let failure = is_well(&answers, &status).unwrap_err();
            assert_eq!(format!("{failure:?}").contains("net log recover"), !is_there);
        }
    }

    #[test]
    fn a_majority_of_an_old_list_is_none_only_if_it_needs_voters_that_have_a_newer_one() {
        let node = |n: u8| EntityId([n; 32]);
        let status = |end: u64, voters: [u8; 3]| -> Status {
            let is_heard = |n| voters.contains(&3) || n == 1;
            let member =
                |n| json!({"node": node(n), "votes": true, "is_to_vote": true, "is_heard": is_heard(n)});
            serde_json::from_value(json!({"log": 7, "end": [1, end], "members": voters.map(member)}))
                .expect("a status")
        };
        let (old, new) = (status(5, [1, 2, 3]), status(9, [1, 4, 5]));
        for (second, hears) in [(Some(&new), None), (Some(&old), Some(node(2))), (None, Some(node(3)))] {
            let mut answers = Answers::from([(node(1), new.clone()), (node(3), old.clone())]);
            answers.extend(second.map(|it| (node(2), it.clone())));
            assert_eq!(
                [None, Some(7), Some(8)].map(|log| with_majority(&answers, log)),
                [hears, hears, None]
            );
        }
    }

    #[test]
    fn a_majority_is_lost_only_if_the_voters_that_may_have_their_copies_are_none() {
        let nodes = [1, 2, 3].map(|n| EntityId([n; 32]));
        let status = |end: u64, lost: Option<EntityId>| -> Status {
            let member = |node| json!({"node": node, "votes": true, "has_lost_vote": lost == Some(node), "is_to_vote": true, "is_heard": true});
            serde_json::from_value(json!({"log": 7, "end": [1, end], "members": nodes.map(member)}))
                .expect("a status")
        };
        let own = status(9, None);
        let is_lost =
            |others: [Status; 2]| is_majority_lost(&nodes[1..].iter().copied().zip(others).collect(), &own);
        assert!(!is_lost([status(0, None), status(4, None)]));
        assert!(is_lost([status(0, None), status(4, Some(nodes[2]))]));
    }

    #[test]
    fn a_recovery_waits_for_the_answer_of_its_node_and_of_those_that_this_hears() {
        let [own, other] = [1, 2].map(|n| EntityId([n; 32]));
        assert_eq!(unanswered(&[(other, Status::default())].into(), own), Some(own));
        for is_heard in [false, true] {
            let member = json!({"node": other, "votes": true, "is_to_vote": true, "is_heard": is_heard});
            let status = serde_json::from_value(json!({"members": [member]})).expect("a status");
            assert_eq!(unanswered(&[(own, status)].into(), own), is_heard.then_some(other));
        }
    }

    #[test]
    fn a_later_term_counts_and_so_does_a_longer_copy_but_not_another_log() {
        let nodes = [1, 2, 3, 4].map(|n| EntityId([n; 32]));
        let mut answers = Answers::new();
        for (node, (log, end)) in nodes.into_iter().zip([(7, (2, 9)), (7, (3, 5)), (7, (2, 4)), (8, (4, 20))])
        {
            let status = answers.entry(node).or_default();
            (status.log, status.end) = (Some(log), Some(end));
        }
        assert_eq!(
            nodes.map(|node| has_more(&answers, node)),
            [Some((nodes[1], (3, 5))), Some((nodes[0], (2, 9))), Some((nodes[1], (3, 5))), None]
        );
    }
}
