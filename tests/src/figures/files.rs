//! The rows of `net send`: against rsync's daemon in turn, or alone. Linux only, as memory is read from `/proc`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::row::{Row, row};
use super::verdict::Sense;
use crate::servers::packages::{self, Program};
use crate::servers::{Place, Recipe, Server};

const RSYNC: Program = Program { name: "rsync", package: "rsync" };
const MB: u64 = 1_000_000;
/// Bytes of a small file,
const SMALL: u64 = 4096;
/// and how many of them lie in one folder.
const IN_FOLDER: u64 = 100;
/// How often the memory of a sender is looked at.
const LOOK: Duration = Duration::from_millis(10);

/// The names of all rows.
pub const WORKS: [&str; 4] = ["large", "small", "many", "changed"];

/// How it is measured.
#[derive(Clone, Debug)]
pub struct How {
    /// The program `net`.
    pub net: PathBuf,
    /// Runs of each side, where there are two.
    pub pairs: usize,
    /// MB of the large file.
    pub large: u64,
    /// Small files that are sent in turn with rsync.
    pub small: u64,
    /// Small files that are sent once.
    pub many: u64,
    /// MB of the file that is changed.
    pub changed: u64,
}

/// rsync's daemon, which receives into `into` in its folder.
#[derive(Clone)]
struct Daemon;

impl Recipe for Daemon {
    fn program(&self) -> Program {
        RSYNC
    }

    fn prepare(&self, place: &Place) {
        // Started by root, it would write as nobody.
        let user = if packages::is_root() { "uid = 0\ngid = 0\n" } else { "" };
        let (log, into) = (place.path("log"), place.path("into"));
        let all = format!("use chroot = no\nreverse lookup = no\nlog file = {log}\n{user}");
        place.write("rsyncd.conf", &format!("{all}[into]\npath = {into}\nread only = no\n"));
    }

    fn arguments(&self, place: &Place) -> Vec<String> {
        let own = [format!("--port={}", place.ports[0]), format!("--config={}", place.path("rsyncd.conf"))];
        ["--daemon", "--no-detach", "--address=127.0.0.1"].map(String::from).into_iter().chain(own).collect()
    }

    fn ready(&self, place: &Place) -> bool {
        TcpStream::connect(place.addr(0)).and_then(|mut daemon| daemon.read_exact(&mut [0])).is_ok()
    }
}

/// Runs a program that has to succeed.
fn must(command: &mut Command) {
    assert!(command.status().is_ok_and(|status| status.success()), "{command:?} failed");
}

/// The most memory that a process has had so far, in MB.
fn peak(process: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<f64>().ok()? * 1024.0 / MB as f64)
}

/// Writes bytes that no other seed has.
fn noise(file: &mut File, len: u64, seed: &str) {
    let mut noise = blake3::Hasher::new().update(seed.as_bytes()).finalize_xof();
    let (mut block, mut left) = (vec![0; len.min(MB) as usize], len);
    while left > 0 {
        let block = &mut block[..left.min(MB) as usize];
        noise.fill(block);
        file.write_all(block).expect("room for the files");
        left -= block.len() as u64;
    }
}

/// A `net recv`; killed when dropped.
struct Receiver(Child);

impl Drop for Receiver {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// What one work needs, and the memory that its runs took.
struct Bench<'a> {
    how: &'a How,
    daemon: Server<Daemon>,
    from: PathBuf,
    into: PathBuf,
    /// Of senders, and of receivers.
    peaks: [Vec<f64>; 2],
}

impl<'a> Bench<'a> {
    fn new(how: &'a How) -> Self {
        let daemon = Server::start(Daemon);
        let (from, into) = (daemon.place().dir.join("from"), daemon.place().dir.join("into"));
        Self { how, daemon, from, into, peaks: Default::default() }
    }

    /// Makes so many files of this length to be sent.
    fn plant(&self, files: u64, len: u64) {
        for n in 0..files {
            let folder = self.from.join((n / IN_FOLDER).to_string());
            fs::create_dir_all(&folder).expect("a folder");
            noise(&mut File::create(folder.join(n.to_string())).expect("a file"), len, &n.to_string());
        }
    }

    /// Nothing is at the receiver, and no run waits for what an earlier one wrote.
    fn empty(&self) {
        _ = fs::remove_dir_all(&self.into);
        fs::create_dir(&self.into).expect("a folder");
        must(Command::new("sync").arg("--file-system").arg(&self.into));
    }

    fn compare(&self) {
        must(Command::new("diff").arg("-rq").arg(&self.from).arg(self.into.join("from")));
    }

    /// Seconds that rsync takes.
    fn rsync(&self, options: &[&str]) -> f64 {
        let mut command = Command::new(packages::find(&RSYNC));
        command.arg("-rt").args(options).arg(&self.from).arg(format!("rsync://{}/into", self.daemon.addr()));
        let begun = Instant::now();
        must(&mut command);
        let took = begun.elapsed();
        self.compare();
        took.as_secs_f64()
    }

    fn program(&self, command: &str, path: &Path) -> Command {
        let mut net = Command::new(&self.how.net);
        net.arg(command).arg(path).arg("--json").arg("--dir").arg(self.daemon.place().dir.join(command));
        net.env_remove("NET_INVITE").stdin(Stdio::null()).stdout(Stdio::piped());
        net
    }

    /// Seconds that `net send` takes, and the bytes of content that it sent.
    fn net(&mut self) -> (f64, f64) {
        let receiver = self.program("recv", &self.into).args(["--bind", "127.0.0.1:0"]).spawn();
        let mut receiver = Receiver(receiver.expect("it starts"));
        let mut lines = BufReader::new(receiver.0.stdout.take().expect("a pipe")).lines();
        let invite = lines
            .by_ref()
            .map_while(Result::ok)
            .find_map(|line| Some(serde_json::from_str::<Value>(&line).ok()?["invite"].as_str()?.to_owned()));
        thread::spawn(move || lines.for_each(drop));

        let mut command = self.program("send", &self.from);
        command.args(["--to", &invite.expect("the receiver says that it is ready")]);
        let begun = Instant::now();
        let mut sender = command.spawn().expect("it starts");
        let process = sender.id();
        // A process that has ended has no such figure.
        let look = move || peak(process).inspect(|_| thread::sleep(LOOK));
        let memory = thread::spawn(move || std::iter::from_fn(look).last());
        let last = BufReader::new(sender.stdout.take().expect("a pipe")).lines().map_while(Result::ok).last();
        let ended = sender.wait().expect("a process");
        let took = begun.elapsed();
        assert!(ended.success(), "net send ended with {ended}: {last:?}");
        self.peaks[0].extend(memory.join().expect("no panic"));
        self.peaks[1].extend(peak(receiver.0.id()));
        self.compare();
        let done: Value = serde_json::from_str(&last.unwrap_or_default()).expect("JSON");
        (took.as_secs_f64(), done["bytes_sent"].as_f64().expect("it says what it sent"))
    }

    /// Both in turn: so much of the row's unit in the time that each takes.
    fn in_turn(&mut self, row: &Row<'_>, amount: u64, options: &[&str]) -> Value {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..self.how.pairs {
            self.empty();
            ours.push(amount as f64 / self.net().0);
            self.empty();
            theirs.push(amount as f64 / self.rsync(options));
        }
        row.judge(&ours, &theirs)
    }

    /// Overwrites a hundredth of the one file, in so many places, and sends it again.
    fn change(&mut self, places: u64) -> Value {
        let (mb, len) = (self.how.changed, self.how.changed * MB);
        let mut file = File::options().write(true).open(self.from.join("0/0")).expect("a file");
        for place in 0..places {
            file.seek(SeekFrom::Start(len / places * place + len / places / 3)).expect("a place");
            noise(&mut file, len / 100 / places, &format!("{place} of {places}"));
        }
        let places = if places == 1 { "one place".into() } else { format!("{places} places") };
        let work = format!("{mb} MB of which 1 % changed in {places}, sent");
        row(&work, "%", Sense::AtMost, 3.0, 1.5).judge(&[self.net().1 * 100.0 / len as f64], &[])
    }
}

/// Measures one of [`WORKS`], and gives an object for each row.
///
/// # Panics
/// If rsync is missing and cannot be installed, a run fails, or what arrives is not what was sent.
pub fn run(name: &str, how: &How) -> Vec<Value> {
    let mut bench = Bench::new(how);
    let mut rows = match name {
        "large" => {
            bench.plant(1, how.large * MB);
            let work = format!("one file of {} MB", how.large);
            let row = Row { peer: Some("rsync"), ..row(&work, "MB/s", Sense::AtLeast, 0.7, 1.0) };
            vec![bench.in_turn(&row, how.large, &[])]
        }
        "small" => {
            bench.plant(how.small, SMALL);
            let work = format!("{} files of 4 KiB, durable", how.small);
            let row = Row { peer: Some("rsync --fsync"), ..row(&work, "files/s", Sense::AtLeast, 2.0, 10.0) };
            vec![bench.in_turn(&row, how.small, &["--fsync"])]
        }
        "many" => {
            bench.plant(how.many, SMALL);
            bench.empty();
            let work = format!("{} files of 4 KiB, once", how.many);
            let row = Row { work: &work, unit: "s", peer: None, sense: Sense::AtMost, bar: 60.0, goal: None };
            vec![row.judge(&[bench.net().0], &[])]
        }
        "changed" => {
            bench.plant(1, how.changed * MB);
            bench.empty();
            bench.net();
            [1, 10, 100].map(|places| bench.change(places)).into()
        }
        _ => panic!("no row {name}; there are {WORKS:?}"),
    };
    for (end, peaks) in ["sender", "receiver"].into_iter().zip(&bench.peaks) {
        let work = format!("{name}: most memory of the {end}");
        rows.push(row(&work, "MB", Sense::AtMost, 48.0, 32.0).judge(peaks, &[]));
    }
    rows
}

/// Objects that [`run`] gave, one a line, as Markdown.
pub fn table(lines: &str) -> String {
    super::row::table("work", "net send", lines)
}
