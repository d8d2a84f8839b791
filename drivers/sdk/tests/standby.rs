//! Daemons with a standby on real sockets and disks. Every case runs on every runtime.

use std::path::Path;
use std::time::Duration;

use net_sdk::daemon::{Cx, Daemon, Event, Health};
use net_sdk::{Invite, Mesh, Result, rt};
use serde::{Deserialize, Serialize};

use crate::common::{fresh, identity, soon, until};
use crate::daemons::{Wary, hang};

on_every_runtime! {
    one_spawn_recruits_two_hosts_and_goes_on_without_the_one_that_leads
}

/// How many numbers it was told, and their sum.
#[derive(Default, Serialize, Deserialize)]
struct Sum(u64, u64);

impl Daemon for Sum {
    fn handle(&mut self, cx: &mut Cx, event: Event) {
        match event {
            Event::Told(_) => *self = Self(self.0 + 1, self.1 + event.json::<u64>().unwrap_or(0)),
            Event::Called { .. } => cx.answer(&(self.0, self.1)),
            _ => {}
        }
    }
}

async fn node(dir: &Path, n: u8, invite: Option<&Invite>) -> Result<Mesh> {
    let builder = Mesh::builder().bind("127.0.0.1:0").identity(identity(n)).dir(dir.join(n.to_string()));
    invite.into_iter().fold(builder, |builder, invite| builder.join(invite)).start().await
}

async fn one_spawn_recruits_two_hosts_and_goes_on_without_the_one_that_leads(on: &str) -> Result<()> {
    let dir = fresh(&format!("standby-{on}"));
    let first = node(&dir, 0, None).await?;
    let invite = first.invite();
    let (second, third) = (node(&dir, 1, Some(&invite)).await?, node(&dir, 2, Some(&invite)).await?);
    let _hosts = [second.hosts::<Sum>().await?, third.hosts::<Sum>().await?];
    let sum = soon("spawn", first.host::<Sum>("sum").serves().standby(3).spawn()).await?;
    until("all vote", || sum.health() == Health::Healthy).await;
    soon("a move", sum.move_to(third.id())).await?;
    for number in 1..=20_u64 {
        if number == 10 {
            soon("shutdown", third.shutdown_within(Duration::ZERO)).await;
        }
        soon("tell", sum.tell(&number)).await?;
    }
    assert_eq!(soon("a call", sum.call::<(u64, u64)>(&())).await?, (20, 210));
    until("one lacks", || sum.health() == Health::Degraded(1)).await;
    for mesh in [first, second] {
        soon("shutdown", mesh.shutdown_within(Duration::from_millis(200))).await;
    }
    // A recruit may still be writing its last snapshot.
    _ = std::fs::remove_dir_all(&dir);
    Ok(())
}

/// On one runtime only: a step has 5 s.
#[test]
fn a_leader_whose_kind_hangs_hands_over_and_keeps_its_vote() -> Result<()> {
    let test = async {
        let dir = fresh("standby-hangs");
        let first = node(&dir, 0, None).await?;
        let invite = first.invite();
        let (second, third) = (node(&dir, 1, Some(&invite)).await?, node(&dir, 2, Some(&invite)).await?);
        let _hosts = [second.hosts::<Wary>().await?, third.hosts::<Wary>().await?];
        let wary = soon("spawn", first.host::<Wary>("wary").serves().standby(3).spawn()).await?;
        until("all vote", || wary.health() == Health::Healthy).await;
        soon("a move", wary.move_to(first.id())).await?;
        let _hung = hang(&first).await?;
        soon("tell", wary.tell(&())).await?;
        assert_eq!(soon("a call", wary.call::<u64>(&())).await?, 2);
        assert!(!wary.is_here());
        until("it still votes", || wary.health() == Health::Healthy).await;
        for mesh in [first, second, third] {
            soon("shutdown", mesh.shutdown_within(Duration::from_millis(200))).await;
        }
        _ = std::fs::remove_dir_all(&dir);
        Ok(())
    };
    smol::block_on(rt::enter(crate::common::smol_runtime(), Box::pin(test)))
}
