//! Replicated logs on real processes: `cargo run --release -p net-tests --bin replicas -- [KILLS]`, 50 unless told.
//!
//! Three members append, and whichever leads is killed and started again. At the end every record with a receipt has to be at its position,
//! and none twice. Then 64 appenders wait for their receipts, on three voters and on one in turn. Each gives a row of JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use net_sdk::log::{Entry, Start};
use net_sdk::{Identity, Invite, Mesh, ReplicatedLog, rt};
use net_tests::kills::on_tokio;

const APPENDERS: usize = 64;
const PAIRS: usize = 5;
/// How long they append.
const TIME: Duration = Duration::from_secs(2);
/// Nothing takes longer, unless something is wrong.
const LIMIT: Duration = Duration::from_secs(60);

fn identity(member: u8) -> Identity {
    Identity::from_seed(&[member + 1; 32])
}

async fn open(folder: &Path, invite: &Invite, member: u8, voters: u8) -> ReplicatedLog {
    let node = Mesh::builder().bind("127.0.0.1:0").identity(identity(member));
    let mesh = node.dir(folder.join(member.to_string())).join(invite).start().await.expect("the node starts");
    mesh.log("orders")
        .voters((0..voters).map(|voter| identity(voter).id()))
        .open()
        .await
        .expect("the log opens")
}

/// Appends one record after the other, and prints each with its position, and whether this member leads.
async fn append(log: &ReplicatedLog, member: u8) {
    for number in 0u64.. {
        let text = format!("{}.{number}", std::process::id());
        let position = log.append(&text).expect("it is taken").await.expect("it is committed");
        println!("{position} {text} {}", log.status().leader == Some(identity(member).id()));
        rt::sleep(Duration::from_millis(2)).await;
    }
}

/// Prints how many records a second the leader's appenders get receipts for.
async fn rate(log: &ReplicatedLog) {
    log.elect(identity(0).id()).await.expect("it leads");
    let began = Instant::now();
    let appender = |log: ReplicatedLog| async move {
        let mut count = 0u32;
        while began.elapsed() < TIME {
            log.append([7; 64]).expect("it is taken").await.expect("it is committed");
            count += 1;
        }
        count
    };
    let all = futures_util::future::join_all((0..APPENDERS).map(|_| rt::spawn(appender(log.clone())))).await;
    let count: u32 = all.into_iter().map(|count| count.expect("no panic")).sum();
    println!("{}", f64::from(count) / began.elapsed().as_secs_f64());
}

/// Members in processes of their own, and what they print.
struct Group {
    /// They join by this node, which keeps no log.
    mesh: Mesh,
    folder: PathBuf,
    voters: u8,
    children: BTreeMap<u8, Child>,
    say: Sender<(u8, Instant, String)>,
    said: Receiver<(u8, Instant, String)>,
}

impl Drop for Group {
    fn drop(&mut self) {
        (0..self.voters).for_each(|member| self.kill(member));
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Group {
    async fn new(voters: u8, work: &str) -> Self {
        let mesh = Mesh::builder().bind("127.0.0.1:0").start().await.expect("the node starts");
        let folder = std::env::temp_dir().join(format!("net-replicas-{}", std::process::id()));
        let (say, said) = channel();
        let mut group = Self { mesh, folder, voters, children: BTreeMap::new(), say, said };
        (0..voters).for_each(|member| group.start(member, work));
        group
    }

    fn start(&mut self, member: u8, work: &str) {
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.arg(work).arg(&self.folder).arg(self.mesh.invite().to_string());
        command.args([member, self.voters].map(|number| number.to_string())).stdout(Stdio::piped());
        let child = self.children.entry(member).or_insert_with(|| command.spawn().expect("it starts"));
        let (lines, say) = (BufReader::new(child.stdout.take().expect("a pipe")).lines(), self.say.clone());
        std::thread::spawn(move || {
            lines.map_while(Result::ok).try_for_each(|line| say.send((member, Instant::now(), line)))
        });
    }

    fn kill(&mut self, member: u8) {
        if let Some(mut child) = self.children.remove(&member) {
            child.kill().and_then(|()| child.wait()).expect("a process");
        }
    }

    /// Notes the next receipt; whose it is, when it came, and whether that member leads.
    fn receipt(&self, known: &mut BTreeMap<u64, String>) -> (u8, Instant, bool) {
        let (member, at, line) = self.said.recv_timeout(LIMIT).expect("writes go on");
        let [position, text, leads] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("`{line}`") };
        assert_eq!(
            known.insert(position.parse().expect("a number"), text.into()),
            None,
            "{position} is used twice"
        );
        (member, at, leads == "true")
    }
}

async fn kills(count: usize) {
    let (mut group, mut known, mut gaps) = (Group::new(3, "append").await, BTreeMap::new(), Vec::new());
    for _ in 0..count {
        // All three write, and one leads.
        let (mut counts, since) = ([0; 3], Instant::now());
        let leader = loop {
            let (member, _, leads) = group.receipt(&mut known);
            counts[usize::from(member)] += 1;
            if leads && counts.iter().all(|count| *count > 30) {
                break member;
            }
            assert!(since.elapsed() < LIMIT, "a member does not come back: {counts:?}");
        };
        group.kill(leader);
        let (mut last, mut gap) = (Instant::now(), Duration::ZERO);
        loop {
            let (member, at, leads) = group.receipt(&mut known);
            (gap, last) = (gap.max(at.saturating_duration_since(last)), last.max(at));
            if leads && member != leader {
                break;
            }
        }
        gaps.push(gap.as_millis());
        group.start(leader, "append");
    }
    let log = open(&group.folder, &group.mesh.invite(), 3, 3).await;
    let (last, receipts) = (log.latest().await.expect("a majority"), known.len());
    let (mut tail, mut seen, mut position) = (log.tail(Start::Oldest), BTreeSet::new(), 0);
    while position < last {
        let Ok(Entry::Record(record)) = tail.next().await else {
            panic!("records are lost behind {position}")
        };
        position = record.position;
        assert!(
            known.remove(&position).is_none_or(|text| record.value == text),
            "another record is at {position}"
        );
        assert!(seen.insert(record.value.to_vec()), "the record at {position} is there twice");
    }
    assert!(known.is_empty(), "confirmed records are missing: {known:?}");
    log.close().await;
    gaps.sort_unstable();
    let (median, worst) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
    println!(
        r#"{{"row":"kills","kills":{count},"receipts":{receipts},"median_gap_ms":{median},"worst_gap_ms":{worst}}}"#
    );
}

async fn price() {
    let mut pairs = Vec::new();
    for _ in 0..PAIRS {
        let mut rates = [0f64; 2];
        for (rate, voters) in rates.iter_mut().zip([3, 1]) {
            let group = Group::new(voters, "rate").await;
            *rate = group.said.recv_timeout(LIMIT).expect("a rate").2.parse().expect("a number");
        }
        pairs.push((rates[0] / rates[1], rates));
    }
    pairs.sort_by(|one, other| one.0.total_cmp(&other.0));
    let ((least, _), (ratio, [three, one]), (most, _)) = (pairs[0], pairs[PAIRS / 2], pairs[PAIRS - 1]);
    println!(
        r#"{{"row":"price","three_per_s":{three:.0},"one_per_s":{one:.0},"ratio":{ratio:.2},"least":{least:.2},"most":{most:.2}}}"#
    );
}

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    on_tokio(async {
        let [work, folder, invite, member, voters] = &arguments[..] else {
            kills(arguments.first().map_or(50, |count| count.parse().expect("a number of kills")).max(1))
                .await;
            return price().await;
        };
        let [member, voters] = [member, voters].map(|number| number.parse().expect("a number"));
        let log = open(Path::new(folder), &invite.parse().expect("an invite"), member, voters).await;
        match (work.as_str(), member) {
            ("append", _) => append(&log, member).await,
            (_, 0) => rate(&log).await,
            _ => std::future::pending().await,
        }
    });
}
