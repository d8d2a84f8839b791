//! A member that keeps everything comes back, and needs records that are damaged in a file which its leader has trimmed but not removed.

use std::time::Duration;

use net_proto::replica::Wish;

use super::cluster::{Cluster, Crash};
use super::folder::{BEHIND_HEADER, Removals};
use super::member::{Limits, id};
use super::rules::rule;

const LEADER: usize = 0;
const FORMER_LEADER: usize = 1;
const ARCHIVE: usize = 2;

fn append(cluster: &mut Cluster, times: usize) {
    for _ in 0..times {
        assert!(cluster.append_calmly(LEADER, Duration::from_secs(30)), "an append waits{cluster}");
    }
}

fn elect(cluster: &mut Cluster, member: usize) {
    cluster.wish(LEADER, Wish::Leader(id(member)));
    cluster.calm_for(Duration::from_secs(5));
    assert_eq!(cluster.leader(), Some(member), "{cluster}");
}

/// A term begins in the damaged file. When the archive returns, the leader has removed so many files of its backlog.
fn archive_returns(removed: usize) {
    let limits = [Some(3_000), Some(3_000), None].map(|keep| Limits { keep, ..Limits::default() });
    let cluster = &mut Cluster::new(1, &limits, limits.len());
    assert!(cluster.calm_until(Duration::from_secs(60), Cluster::is_well), "the log is not founded{cluster}");
    elect(cluster, FORMER_LEADER);
    cluster.members[LEADER].folder.removals = Removals::Only(0);
    append(cluster, 30);
    cluster.calm_for(Duration::from_secs(5));

    cluster.crash(ARCHIVE, Crash::Kill);
    cluster.members[ARCHIVE].is_away = true;
    let term_begins = cluster.members[LEADER].next();
    elect(cluster, LEADER);
    append(cluster, 40);

    let folder = &mut cluster.members[LEADER].folder;
    let file =
        folder.record_files().into_iter().rfind(|it| it.first <= term_begins).expect("none is removed");
    folder.damage(&file.name, BEHIND_HEADER, usize::MAX, |_| 0xaa);
    folder.removals = Removals::Only(removed);
    cluster.ledger.has_damage = true;
    cluster.calm_for(Duration::from_secs(1));

    cluster.members[ARCHIVE].is_away = false;
    cluster.calm_for(Duration::from_secs(30));
    cluster.members[LEADER].folder.removals = Removals::Prompt;
    rule!(
        Healed,
        cluster.calm_until(Duration::from_secs(600), Cluster::is_well),
        "the archive stays out{cluster}"
    );
}

/// With the first file that it removes, the leader forgets the terms of all that are due.
#[test]
fn an_archive_passes_damage_in_a_file_that_the_leader_is_about_to_remove() {
    archive_returns(1);
}

#[test]
fn an_archive_passes_damage_before_the_leader_has_removed_any_file() {
    archive_returns(0);
}
