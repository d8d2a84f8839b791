//! The program `net`. `docs/CLI.md` describes it.
#![forbid(unsafe_code)]

mod alone;
mod args;
mod bench;
mod bus;
mod call;
mod channels;
mod config;
mod daemon;
mod db;
mod demo;
mod doctor;
mod eavesdrop;
mod end;
mod failure;
mod held;
mod id;
mod invite;
mod journal;
mod log;
mod member;
mod nodes;
mod outlet;
mod output;
mod ping;
#[cfg(unix)]
mod publisher;
mod relay;
mod replay;
mod rights;
mod state;
mod stats;
mod transfer;
mod visit;

use std::path::PathBuf;
use std::process::ExitCode;

use args::{Cli, Command};
use clap::{CommandFactory, Parser};
use failure::{Failure, Result};
use output::Output;

fn main() -> ExitCode {
    let cli = Cli::parse();
    let output = Output::new(cli.json);
    if let Err(error) = end::listen() {
        output.note(format!("cannot listen for signals: {error}; they end the program at once"));
    }
    #[cfg(unix)]
    allow_open_files();
    if cli.serves() {
        [&outlet::OUT, &outlet::ERR].into_iter().for_each(|it| it.detach(cli.json));
    }
    journal::begin(cli.log_level(), output);
    let ended = match cli.command {
        // They choose a runtime themselves.
        Some(Command::Bench(args)) => bench::run(args, &cli.watch, output),
        Some(Command::BenchPeer(args)) => bench::peer::run(args),
        Some(Command::BenchFlooder(args)) => bench::flood::flooder(args),
        Some(Command::Bus(args::Bus::Bench(args))) => bus::bench::run(&args, output),
        Some(Command::Replay(args)) => replay::run(&args, output),
        command => on_tokio(command, cli.config, cli.watch, output),
    };
    let code = match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output.fail(&failure);
            ExitCode::from(failure.code as u8)
        }
    };
    outlet::drain();
    code
}

/// Programs start with a limit of 256 or 1,024 open files, and may raise it. Each log has some open, and a transfer each file that is
/// unfinished: it begins at once with hundreds if parts of them are here.
#[cfg(unix)]
fn allow_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // macOS names no maximum, and may refuse more than 10,240.
    for most in [limit.maximum.unwrap_or(1 << 20), 10_240] {
        let is_enough = limit.current.is_none_or(|current| current >= most);
        if is_enough || setrlimit(Resource::Nofile, Rlimit { current: Some(most), ..limit }).is_ok() {
            return;
        }
    }
}

fn on_tokio(
    command: Option<Command>,
    config: Option<PathBuf>,
    watch: args::Watch,
    output: Output,
) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format_args!("cannot start: {e}")))?;
    // Spawned: the thread that waits here is none of the runtime's workers.
    let ended = runtime.block_on(async { tokio::spawn(run(command, config, watch, output)).await });
    // Threads that wait for files or the network are not worth waiting for.
    runtime.shutdown_background();
    ended.unwrap_or_else(|e| Err(Failure::failed(format_args!("this is a bug: {e}"))))
}

async fn run(
    command: Option<Command>,
    config: Option<PathBuf>,
    watch: args::Watch,
    output: Output,
) -> Result<()> {
    // The demo and the benchmarks stay what they are on every machine.
    let config = || -> Result<config::Config> {
        Ok(config::Config { watch: watch.clone(), ..config::Config::load(config.as_deref())? })
    };
    match command {
        None => {
            output.say("This runs the demo, `net demo`. `net --help` lists what else the program does.\n");
            demo::run(args::Demo { input: None, loss: 1.0 }, &watch, output).await
        }
        Some(Command::Demo(args)) => demo::run(args, &watch, output).await,
        Some(Command::Id(args)) => id::run(args, &config()?, output).await,
        Some(Command::Recv(args)) => transfer::recv(args, &config()?, output).await,
        Some(Command::Send(args)) => transfer::send(args, &config()?, output).await,
        Some(Command::Bus(args)) => bus::run(args, &config()?, output).await,
        Some(Command::Daemon(args)) => daemon::run(args, &config()?, output).await,
        Some(Command::Db(args)) => db::run(args, config, output).await,
        Some(Command::Log(args)) => log::run(args, config, output).await,
        Some(Command::Call(args)) => call::run(args, &config()?, output).await,
        Some(Command::Services(args)) => call::services(args, &config()?, output).await,
        Some(Command::Serve(args)) => call::serve(args, &config()?, output).await,
        Some(Command::Pub(args)) => channels::publish(args, &config()?, output).await,
        Some(Command::Sub(args)) => channels::follow(args, &config()?, output).await,
        Some(Command::Channels(args)) => channels::list(args, &config()?, output).await,
        Some(Command::Node(args)) => nodes::run(args, &config()?, output).await,
        Some(Command::Nodes(args)) => nodes::list(args, &config()?, output).await,
        Some(Command::Path(args)) => nodes::path(args, &config()?, output).await,
        Some(Command::Graph(args)) => nodes::graph::run(args, &config()?, output).await,
        Some(Command::Why(args)) => nodes::why(args, &config()?, output).await,
        Some(Command::Grant(args)) => member::grant(args, &config()?, output).await,
        Some(Command::Guard(args)) => rights::guard(args, &config()?, output).await,
        Some(Command::Revoke(args)) => member::revoke(args, &config()?, output).await,
        Some(Command::Ping(args)) => ping::run(args, &config()?, output).await,
        // `main` ran them.
        Some(Command::Bench(_) | Command::BenchPeer(_) | Command::BenchFlooder(_) | Command::Replay(_)) => {
            Ok(())
        }
        Some(Command::Relay(args)) => relay::run(args, output).await,
        Some(Command::Doctor(args)) => doctor::run(args, &config()?, output).await,
        Some(Command::Stats(args)) => stats::run(args, &config()?, output).await,
        Some(Command::Man(args)) => {
            std::fs::create_dir_all(&args.into)?;
            Ok(clap_mangen::generate_to(Cli::command(), &args.into)?)
        }
        Some(Command::Completions(args)) => {
            let mut text = Vec::new();
            clap_complete::generate(args.shell, &mut shown(&Cli::command()), "net", &mut text);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &text)?)
        }
    }
}

/// A command with its options and what is below it, but nothing that is hidden: completions would offer that.
fn shown(command: &clap::Command) -> clap::Command {
    let below = command.get_subcommands().filter(|below| !below.is_hide_set()).map(shown);
    // It takes names that live for ever; the program ends after this.
    let name: &'static str = command.get_name().to_string().leak();
    clap::Command::new(name)
        .about(command.get_about().cloned().unwrap_or_default())
        .args(command.get_arguments().cloned())
        .groups(command.get_groups().cloned())
        .subcommands(below)
}
