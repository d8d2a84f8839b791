//! What a member's process does. It tells that in lines, and ends when its input does.

use std::future::pending;
use std::net::SocketAddr;
use std::time::Instant;

use futures_util::future::join_all;
use net_sdk::log::{Entry, Start};
use net_sdk::{Identity, Invite, Mesh, ReplicatedLog, Ticket, rt};
use net_tests::kills::on_tokio;

use crate::{APPENDERS, PAUSE, RECORD, TIME, Work};

fn identity(member: usize) -> Identity {
    Identity::from_seed(&[member as u8 + 1; 32])
}

/// The arguments are its work, its folder, its number, and the addresses of all.
pub fn live(arguments: &[String]) -> ! {
    let [work, folder, member, addrs @ ..] = arguments else { panic!("a member has more arguments") };
    let member: usize = member.parse().expect("a number");
    let addrs: Vec<SocketAddr> = addrs.iter().map(|addr| addr.parse().expect("an address")).collect();
    std::thread::spawn(|| {
        _ = std::io::stdin().read_line(&mut String::new());
        std::process::exit(0)
    });
    on_tokio(async {
        let next = (member + 1) % addrs.len();
        let ticket = Ticket { entity: identity(next).id(), addrs: vec![addrs[next]], names: Vec::new() };
        let invite = Invite { ticket, mesh: net_sim::keyed::mesh(1, 0) };
        let node = Mesh::builder().bind(addrs[member]).identity(identity(member)).dir(folder);
        let mesh = node.join(&invite).start().await.expect("the node starts");
        let open = |name: u64| {
            let log = mesh.log(&format!("log-{name}")).voters((0..addrs.len()).map(|it| identity(it).id()));
            async { log.open().await.expect("the log opens") }
        };
        let logs = join_all((0..work.parse().unwrap_or(1)).map(open)).await;
        match work.as_str() {
            "append" => append(&logs[0], member).await,
            "read" => read(&logs[0]).await,
            "writes" if member == 0 => rate(&logs[0], Work::Writes).await,
            "reads" if member == 0 => rate(&logs[0], Work::Reads).await,
            "writes" | "reads" => {}
            // So many logs, each with a record of each member.
            _ => {
                let append = |log: &ReplicatedLog| log.append(RECORD).expect("it is taken");
                assert!(join_all(logs.iter().map(append)).await.iter().all(Result::is_ok));
                println!("open");
            }
        }
        pending().await
    })
}

/// Appends one record after the other, and prints each with its position, and whether this member leads.
async fn append(log: &ReplicatedLog, member: usize) {
    let (life, me) = (rt::unix().as_nanos(), identity(member).id());
    for number in 0u64..=u64::MAX {
        let text = format!("{member}-{life:x}.{number}");
        let position = log.append(&text).expect("it is taken").await.expect("it is committed");
        println!("{position} {text} {}", log.status().leader == Some(me));
        rt::sleep(PAUSE).await;
    }
}

/// Prints all records with their positions, and then an empty line.
async fn read(log: &ReplicatedLog) {
    let (last, mut tail, mut position) =
        (log.latest().await.expect("a majority"), log.tail(Start::Oldest), 0);
    while position < last {
        let Ok(Entry::Record(record)) = tail.next().await else {
            panic!("records are lost behind {position}")
        };
        position = record.position;
        println!("{position} {}", String::from_utf8_lossy(&record.value));
    }
    println!();
}

/// Prints how many records a second the leader's appenders get receipts for, or how often as many readers get the latest.
async fn rate(log: &ReplicatedLog, work: Work) {
    log.elect(identity(0).id()).await.expect("it leads");
    let began = Instant::now();
    let appender = |log: ReplicatedLog| async move {
        let mut count = 0u32;
        while began.elapsed() < TIME {
            match work {
                Work::Writes => log.append(RECORD).expect("it is taken").await.expect("it is committed"),
                Work::Reads => log.latest().await.expect("a majority"),
            };
            count += 1;
        }
        count
    };
    let all = join_all((0..APPENDERS).map(|_| rt::spawn(appender(log.clone())))).await;
    let count: u32 = all.into_iter().map(|count| count.expect("no panic")).sum();
    println!("{}", f64::from(count) / began.elapsed().as_secs_f64());
}
