//! Processes of the program, and what they say.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use net_tests::lab::until;
use serde_json::Value;

/// The program with `args`, away from the state and settings of whoever runs the tests.
pub fn net(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_net"));
    command.args(args).stdin(Stdio::null()).stderr(Stdio::piped());
    for name in [
        "NET_DIR",
        "NET_INVITE",
        "NET_BUS",
        "NET_GRANT",
        "NET_TRACE",
        "NET_QLOG",
        "NET_EXPORT_KEYS",
        "NET_CONFIG",
        "NET_LOG_LEVEL",
        "XDG_DATA_HOME",
    ] {
        command.env_remove(name);
    }
    command
}

/// The same behind `wrapper`, a program that runs others.
pub fn inside(wrapper: &[&str], args: &[&str]) -> Command {
    let plain = net(args);
    let Some((first, others)) = wrapper.split_first() else { return plain };
    let mut command = Command::new(first);
    command.args(others).arg(plain.get_program()).args(plain.get_args());
    command.stdin(Stdio::null()).stderr(Stdio::piped());
    for (name, value) in plain.get_envs() {
        assert!(value.is_none(), "only taken away");
        command.env_remove(name);
    }
    command
}

/// Runs it to its end.
pub fn run(args: &[&str]) -> Output {
    net(args).output().expect("the program runs")
}

/// Runs it with this input.
pub fn fed(args: &[&str], input: &[u8]) -> Output {
    let mut command = net(args);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    // One that ends early does not read everything.
    _ = stdin.write_all(input);
    drop(stdin);
    child.wait_with_output().expect("it ends")
}

/// The last object that it wrote.
pub fn last(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().last().unwrap_or_else(|| panic!("it said nothing: {output:?}"));
    serde_json::from_str(line).expect("JSON")
}

/// All objects that it wrote.
pub fn told(output: &Output) -> Vec<Value> {
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// A process that goes on; killed when dropped.
pub struct Running {
    child: Child,
    lines: std::io::Lines<BufReader<ChildStdout>>,
}

impl Running {
    /// Starts it with `--json`.
    pub fn start(args: &[&str]) -> Self {
        Self::of(net(args))
    }

    /// The same behind `wrapper`, a program that runs others.
    pub fn inside(wrapper: &[&str], args: &[&str]) -> Self {
        Self::of(inside(wrapper, args))
    }

    /// The same of a command with more than arguments.
    pub fn of(command: Command) -> Self {
        // Nobody would read the pipe.
        Self::logging(command, Stdio::null())
    }

    /// The same with a place for its standard error.
    pub fn logging(mut command: Command, errors: impl Into<Stdio>) -> Self {
        command.arg("--json").stdout(Stdio::piped()).stderr(errors);
        let mut child = command.spawn().expect("the program starts");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Self { child, lines }
    }

    /// Reads to the next event of this name.
    pub fn event(&mut self, name: &str) -> Value {
        let mut last = String::new();
        loop {
            let next = self.lines.next();
            let line =
                next.unwrap_or_else(|| panic!("it ended before `{name}`, after {last}")).expect("text");
            let value: Value = serde_json::from_str(&line).expect("JSON");
            if value["event"] == name {
                return value;
            }
            last = line;
        }
    }

    /// Ends it as a crash would.
    pub fn kill(mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("it ends");
    }

    /// Its process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Its exit code, if it ends within the time that any test has; it says little from now on.
    pub fn ended(&mut self) -> Option<i32> {
        until("it ends", || self.child.try_wait().expect("a process")).code()
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> Option<i32> {
        // What it still says must not fill the pipe.
        for line in self.lines.by_ref() {
            drop(line);
        }
        self.child.wait().expect("it ends").code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// An address that was free a moment ago, to be named before it is bound.
pub fn free() -> SocketAddr {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("loopback");
    socket.local_addr().expect("an address")
}

/// Sends a signal.
#[cfg(unix)]
pub fn signal(process: u32, name: &str) {
    let sent = Command::new("sh").args(["-c", &format!("kill -{name} {process}")]).status();
    assert!(sent.is_ok_and(|status| status.success()), "signal {name}");
}
