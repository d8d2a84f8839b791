//! Members in processes of their own, what they print, and whether the log has all that they were promised.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use net_tests::servers::ports::Claim;

use crate::{LIMIT, Three};

/// Who printed it, when, and what.
type Line = (usize, Instant, String);

/// Where a member runs.
pub struct Host {
    /// What starts a program there.
    pub wrapper: Vec<String>,
    pub addr: String,
}

pub struct Group {
    hosts: Vec<Host>,
    work: String,
    folder: PathBuf,
    /// Each with the thread that listens to it.
    children: BTreeMap<usize, (Child, JoinHandle<()>)>,
    say: Sender<Line>,
    said: Receiver<Line>,
    /// What receipts said, by position.
    promised: BTreeMap<u64, String>,
    leader: Option<usize>,
    ports: Vec<Claim>,
}

impl Drop for Group {
    fn drop(&mut self) {
        for (child, _) in self.children.values_mut() {
            _ = child.kill().and_then(|()| child.wait());
        }
        _ = std::fs::remove_dir_all(&self.folder);
    }
}

impl Group {
    /// Starts a voter on each host.
    pub fn new(hosts: Vec<Host>, work: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("net-replicas-{}", std::process::id()));
        let ((say, said), (children, promised, ports)) = (channel(), Default::default());
        let mut group =
            Self { hosts, work: work.into(), folder, children, say, said, promised, leader: None, ports };
        (0..group.hosts.len()).for_each(|member| group.start(member));
        group
    }

    pub fn on_loopback(voters: usize, work: &str) -> Self {
        let ports: Vec<_> = (0..voters).map(|_| Claim::any()).collect();
        let host = |claim: &Claim| Host { wrapper: Vec::new(), addr: format!("127.0.0.1:{}", claim.port()) };
        let mut group = Self::new(ports.iter().map(host).collect(), work);
        group.ports = ports;
        group
    }

    pub fn processes(&self) -> Vec<u32> {
        self.children.values().map(|(child, _)| child.id()).collect()
    }

    /// Waits for the next line of any member.
    pub fn line(&self, limit: Duration) -> Line {
        self.said.recv_timeout(limit).expect("the members go on")
    }

    /// Notes the receipts that come in this time, and those that have come.
    pub fn listen(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Ok(line) = self.said.recv_timeout(end.saturating_duration_since(Instant::now())) {
            self.note(&line);
        }
    }

    fn note(&mut self, (member, _, line): &Line) {
        let [position, text, leads] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("`{line}`") };
        let before = self.promised.insert(position.parse().expect("a number"), text.into());
        assert_eq!(before, None, "there are two receipts for position {position}");
        if leads == "true" {
            self.leader = Some(*member);
        }
    }

    /// Kills all, and has each read its copy. They are the same, each record with a receipt is at its position, and those of a writer are
    /// there once, in order and without a gap. Answers the number of receipts.
    pub fn check(mut self) -> usize {
        (0..3).for_each(|member| self.kill(member));
        self.listen(Duration::ZERO);
        self.work = "read".into();
        (0..3).for_each(|member| self.start(member));
        let (mut copies, mut done) = (vec![BTreeMap::<u64, String>::new(); 3], 0);
        while done < 3 {
            let (member, _, line) = self.line(LIMIT);
            match line.split_once(' ') {
                Some((at, text)) => _ = copies[member].insert(at.parse().expect("a number"), text.into()),
                None => done += 1,
            }
        }
        assert!(copies.iter().all(|copy| *copy == copies[0]), "the copies differ");
        for (position, text) in &self.promised {
            assert_eq!(copies[0].get(position), Some(text), "the record that was confirmed at {position}");
        }
        let mut counts = BTreeMap::new();
        for (position, text) in &copies[0] {
            let (writer, number) = text.split_once('.').expect("a record that was appended");
            let count = counts.entry(writer).or_insert(0u64);
            assert_eq!(number.parse(), Ok(*count), "the number of the record of {writer} at {position}");
            *count += 1;
        }
        self.promised.len()
    }
}

impl Three for Group {
    fn receipt(&mut self) -> (usize, Instant) {
        let line = self.line(LIMIT);
        self.note(&line);
        (line.0, line.1)
    }

    fn leader(&self) -> Option<usize> {
        self.leader
    }

    fn kill(&mut self, member: usize) {
        if let Some((mut child, listener)) = self.children.remove(&member) {
            assert_eq!(child.try_wait().expect("a process"), None, "member {member} has ended by itself");
            child.kill().and_then(|()| child.wait()).expect("a process");
            listener.join().expect("no panic");
        }
    }

    fn start(&mut self, member: usize) {
        let program = std::env::current_exe().expect("this program").display().to_string();
        let words = [&self.hosts[member].wrapper[..], &[program]].concat();
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(["member", &self.work]).arg(self.folder.join(member.to_string()));
        command.arg(member.to_string()).args(self.hosts.iter().map(|host| &host.addr));
        self.children.entry(member).or_insert_with(|| {
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
            let (lines, say) =
                (BufReader::new(child.stdout.take().expect("a pipe")).lines(), self.say.clone());
            let listen = move || {
                lines.map_while(Result::ok).for_each(|line| _ = say.send((member, Instant::now(), line)))
            };
            (child, std::thread::spawn(listen))
        });
    }
}
