//! Kills `net send` or `net recv` at random moments, and compares the folders:
//! `cargo build --release --bin net && cargo run --release -p net-tests --bin transfer-kills -- 300 [SEED]`. A row of JSON, and code 1 if
//! anything was damaged.
//!
//! After each kill whatever has its name must be what was sent. Now and then a sender may go to its end: then all must be there, and
//! nothing else.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::thread::sleep;
use std::time::Duration;

use net_proto::entropy::Entropy;
use serde_json::Value;

/// The longest time until a kill, in milliseconds.
const LONGEST: u64 = 700;
/// One sender of so many is left to its end.
const SPARED: u64 = 8;

/// A folder's files and folders, by path.
type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

fn tree(at: &Path) -> Tree {
    let (mut found, mut open) = (Tree::new(), vec![at.to_path_buf()]);
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = path.strip_prefix(at).expect("below the folder").to_path_buf();
            let content = if path.is_dir() { None } else { fs::read(&path).ok() };
            if content.is_none() {
                open.push(path);
            }
            found.insert(name, content);
        }
    }
    found
}

/// Many small files, some large ones, and some that are equal.
fn plant(at: &Path, entropy: &mut Entropy) {
    let mut equal = vec![0; 700_000];
    entropy.fill(&mut equal);
    for folder in 0..8 {
        let folder = at.join(format!("folder-{folder}"));
        fs::create_dir_all(&folder).expect("a folder");
        for file in 0..60 {
            let most = if file % 20 == 0 { 4 << 20 } else { 9_000 };
            let mut content = vec![0; entropy.below(most) as usize];
            entropy.fill(&mut content);
            fs::write(folder.join(format!("file-{file}")), content).expect("a file");
        }
        fs::write(folder.join("equal"), &equal).expect("a file");
    }
}

/// The program beside this one.
fn net(args: &[&str]) -> Command {
    let program = std::env::current_exe().expect("this program").with_file_name("net");
    let mut command = Command::new(program);
    command.args(args).arg("--json").stdin(Stdio::null()).stderr(Stdio::null()).env_remove("NET_INVITE");
    command
}

/// A receiver that can be reached, and its invite.
fn receiver(into: &str, state: &str) -> (Child, String) {
    let mut command = net(&["recv", into, "--dir", state]);
    let mut child =
        command.stdout(Stdio::piped()).spawn().expect("build it first: cargo build --release --bin net");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let invite = loop {
        let line = lines.next().expect("it says that it is ready").expect("text");
        let told: Value = serde_json::from_str(&line).expect("JSON");
        if let Some(invite) = told["invite"].as_str() {
            break invite.to_string();
        }
    };
    // Nobody else reads the pipe.
    std::thread::spawn(move || lines.for_each(drop));
    (child, invite)
}

fn kill(mut child: Child) {
    _ = child.kill();
    _ = child.wait();
}

fn is_part(path: &Path) -> bool {
    path.extension() == Some("part".as_ref())
}

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1).map(|word| word.parse::<u64>().expect("a number"));
    let (kills, seed) = (words.next().unwrap_or(300), words.next().unwrap_or(1));
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let mut entropy = Entropy::new(&key, "kills");
    let dir = std::env::temp_dir().join(format!("net-transfer-kills-{}", std::process::id()));
    let (from, into, state) = (dir.join("from"), dir.join("into"), dir.join("state"));
    plant(&from, &mut entropy);
    let sent = tree(&from);
    let [from, into, state] = [&from, &into, &state].map(|path| path.to_str().expect("UTF-8"));
    let (mut there, mut invite) = receiver(into, state);
    let (mut done, mut whole, mut damaged) = (0, 0, 0);
    while done < kills {
        let mut sender =
            net(&["send", from, "--to", &invite]).stdout(Stdio::null()).spawn().expect("it starts");
        sleep(Duration::from_millis(entropy.below(LONGEST)));
        // A kill counts only in the middle of a transfer.
        if entropy.below(SPARED) == 0 || sender.try_wait().expect("a process").is_some() {
            let ended = sender.wait().expect("a process");
            let mut came = tree(&Path::new(into).join("from"));
            // A transfer that was killed may not be known to be over.
            came.retain(|path, _| !is_part(path));
            whole += 1;
            if !ended.success() || came != sent {
                damaged += 1;
                eprintln!(
                    "seed {seed}, after {done} kills: {ended}, and the folders differ: {}",
                    came != sent
                );
            }
            // The next ones begin anew.
            fs::remove_dir_all(Path::new(into).join("from")).expect("a folder");
            continue;
        }
        done += 1;
        if entropy.below(2) == 0 {
            kill(sender);
        } else {
            kill(there);
            // The sender goes on by itself, for a while.
            (there, invite) = receiver(into, state);
            sleep(Duration::from_millis(entropy.below(LONGEST)));
            kill(sender);
        }
        let came = tree(&Path::new(into).join("from"));
        for (path, content) in came.iter().filter(|(path, _)| !is_part(path)) {
            if sent.get(path) != Some(content) {
                damaged += 1;
                eprintln!("seed {seed}, after {done} kills: {} is damaged", path.display());
            }
        }
        if done % 50 == 0 {
            eprintln!("{done} of {kills} kills");
        }
    }
    kill(there);
    _ = fs::remove_dir_all(&dir);
    println!("{{\"row\":\"transfer\",\"kills\":{done},\"whole\":{whole},\"damaged\":{damaged}}}");
    ExitCode::from(u8::from(damaged > 0))
}
