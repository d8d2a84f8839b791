//! Groups of readers on real nodes, on both runtimes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::channels::{knows, member, node};
use crate::common::{fresh, soon};
use net_sdk::channel::{Job, Jobs};
use net_sdk::{ChannelError, Guard, Identity, Mesh, Result, Right, rt};

on_every_runtime! {
    each_job_is_done_by_one
    what_is_not_done_goes_to_another
    who_takes_no_more_does_what_it_has
    workers_of_a_node_end_one_after_the_other
    a_job_is_done_although_the_connection_broke
    what_nobody_can_do_is_put_aside
    a_slow_group_hears_what_it_lost
    who_may_not_read_gets_no_jobs
    a_job_that_workers_leave_untouched_has_not_failed
    who_may_read_only_some_jobs_finishes_one_after_a_restart
}

async fn joins(mesh: &Mesh) -> Jobs {
    soon("to join", mesh.subscribe("jobs/*").group("workers")).await.expect("nobody refuses")
}

async fn next(of: &mut Jobs) -> Job {
    soon("a job", of.next()).await.expect("the mesh goes on")
}

fn number(job: &Job) -> u32 {
    job.json().expect("a number")
}

/// Some are there before anybody works, and each worker has one at a time.
async fn each_job_is_done_by_one(_: &str) -> Result<()> {
    const JOBS: u32 = 300;
    let b = node().await?;
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish_many("jobs/1", 0..JOBS / 2).expect("room");
    let (tell, done) = async_channel::unbounded();
    let mut tasks = Vec::new();
    for worker in 0..3 {
        let mesh = if worker == 0 { b.clone() } else { member(&b).await? };
        let (mut jobs, tell) = (joins(&mesh).await, tell.clone());
        tasks.push(rt::spawn(async move {
            while let Some(job) = jobs.next().await {
                let number = number(&job);
                job.done().await.expect("it has it");
                _ = tell.send(number).await;
            }
        }));
    }
    channel.publish_many("jobs/2", JOBS / 2..JOBS).expect("room");
    let mut all = BTreeSet::new();
    for _ in 0..JOBS {
        let number = soon("the next", done.recv()).await.expect("they work");
        assert!(all.insert(number), "{number} was done twice");
    }
    tasks.iter().for_each(rt::Task::abort);
    Ok(())
}

async fn what_is_not_done_goes_to_another(_: &str) -> Result<()> {
    let b = node().await?;
    let (a, c) = (member(&b).await?, member(&b).await?);
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish_many("jobs/1", 1..=2).expect("room");
    let (mut one, mut other) = (joins(&a).await, joins(&c).await);
    let (first, second) = (next(&mut one).await, next(&mut other).await);
    assert_eq!(BTreeSet::from([number(&first), number(&second)]), BTreeSet::from([1, 2]));
    // It is given back, then dropped, and at last its node ends.
    let value = number(&first);
    first.later(Duration::ZERO).await.expect("it had it");
    let again = next(&mut one).await;
    assert_eq!((number(&again), again.attempt()), (value, 2));
    again.more_time().await.expect("it has it");
    drop(again);
    let again = next(&mut one).await;
    assert_eq!((number(&again), again.attempt()), (value, 3));
    second.done().await.expect("it has it");
    soon("shutdown", a.shutdown()).await;
    let last = next(&mut other).await;
    assert_eq!((number(&last), last.attempt()), (value, 4));
    last.done().await.expect("it has it");
    Ok(())
}

async fn who_takes_no_more_does_what_it_has(_: &str) -> Result<()> {
    let b = node().await?;
    let (a, c) = (member(&b).await?, member(&b).await?);
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish("jobs/1", &1).expect("room");
    let mut one = joins(&a).await;
    let job = next(&mut one).await;
    drop(one);
    channel.publish("jobs/1", &2).expect("room");
    let mut other = joins(&c).await;
    assert_eq!(number(&next(&mut other).await), 2);
    job.done().await.expect("it has it");
    Ok(())
}

/// As a program does that is asked to end: it takes no more, and each worker does what it has.
async fn workers_of_a_node_end_one_after_the_other(_: &str) -> Result<()> {
    let b = node().await?;
    let (a, c) = (member(&b).await?, member(&b).await?);
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish_many("jobs/1", 1..=2).expect("room");
    let (mut one, mut other) = (joins(&a).await, joins(&a).await);
    let (first, second) = (next(&mut one).await, next(&mut other).await);
    drop((one, other));
    first.done().await.expect("it has it");
    let mut jobs = joins(&c).await;
    channel.publish("jobs/1", &3).expect("room");
    assert_eq!(number(&next(&mut jobs).await), 3, "the second is being worked on");
    second.done().await.expect("it has it");
    Ok(())
}

async fn a_job_is_done_although_the_connection_broke(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish_many("jobs/1", 1..=2).expect("room");
    let mut jobs = joins(&a).await;
    let job = next(&mut jobs).await;
    for peer in b.peers() {
        peer.disconnect(7).await;
    }
    soon("done", job.done()).await.expect("nobody else had it since");
    let job = next(&mut jobs).await;
    assert_eq!((number(&job), job.attempt()), (2, 1));
    Ok(())
}

async fn what_nobody_can_do_is_put_aside(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish_many("jobs/1", 1..=2).expect("room");
    let mut jobs = joins(&a).await;
    for times in 1..=5 {
        let job = next(&mut jobs).await;
        assert_eq!((number(&job), job.attempt()), (1, times));
    }
    assert_eq!(number(&next(&mut jobs).await), 2);
    let mut dead = channel.dead_letters();
    let letter = soon("what was put aside", dead.next()).await.expect("the mesh goes on");
    assert_eq!(
        (&*letter.group, &*letter.event.name, &letter.event.bytes[..]),
        ("workers", "jobs/1", &b"1"[..])
    );
    Ok(())
}

async fn a_slow_group_hears_what_it_lost(_: &str) -> Result<()> {
    let b = node().await?;
    let channel = b.channel("jobs/*").keep(2, 1 << 20).open().await.expect("a free name");
    channel.publish("jobs/1", &1).expect("room");
    let mut jobs = joins(&b).await;
    let job = next(&mut jobs).await;
    channel.publish_many("jobs/1", 2..=9).expect("room");
    soon("flush", channel.flush()).await.expect("kept");
    job.done().await.expect("it has it");
    assert_eq!((number(&next(&mut jobs).await), jobs.lost()), (8, 6));
    Ok(())
}

async fn who_may_not_read_gets_no_jobs(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    b.guard("jobs/*", Guard::new([Right::Read]).by(Identity::from_seed(&[9; 32]).id())).await?;
    let _channel = b.channel("jobs/*").open().await.expect("a free name");
    knows(&a).await;
    let jobs = soon("an answer", a.subscribe("jobs/*").group("workers")).await.expect("it may get the right");
    let refused = jobs.admitted();
    assert!(matches!(refused, Err(ChannelError::Refused { .. })), "{refused:?}");
    let unnamed = a.subscribe("jobs/*").group("").await;
    assert!(matches!(unnamed, Err(ChannelError::Group(_))), "{unnamed:?}");
    Ok(())
}

/// Each is lent the job as soon as it joins. Only those fail that take it, although they leave in the same moment.
async fn a_job_that_workers_leave_untouched_has_not_failed(_: &str) -> Result<()> {
    let b = node().await?;
    let a = member(&b).await?;
    let channel = b.channel("jobs/*").open().await.expect("a free name");
    channel.publish("jobs/1", &1).expect("room");
    knows(&a).await;
    for worker in [&a, &b] {
        for _ in 0..8 {
            drop(joins(worker).await);
        }
    }
    for _ in 0..5 {
        let mut jobs = joins(&a).await;
        assert_eq!(number(&next(&mut jobs).await), 1);
    }
    let mut dead = channel.dead_letters();
    let letter = soon("what was put aside", dead.next()).await.expect("the mesh goes on");
    assert_eq!(&letter.event.bytes[..], b"1");
    Ok(())
}

/// While it works it asks for no other one, so the publisher has not heard yet which names its group wants.
async fn who_may_read_only_some_jobs_finishes_one_after_a_restart(on: &str) -> Result<()> {
    let (ops, dir) = (Identity::from_seed(&[9; 32]), fresh(&format!("group-narrow-{on}")));
    let b = Mesh::builder().bind("127.0.0.1:0").dir(&dir).start().await?;
    let a = member(&b).await?;
    a.show(&ops.grant(a.id()).in_mesh(b.mesh_id()).read("jobs/small/*").issue(rt::unix())?).await?;
    let open = async || soon("open", b.channel("jobs/*").guarded_by(ops.id()).durable().open()).await;
    let channel = open().await.expect("its disk works");
    channel.publish("jobs/small/1", &1).expect("room");
    let mut jobs = soon("to join", a.subscribe("jobs/small/*").group("workers")).await.expect("it may");
    let job = next(&mut jobs).await;
    soon("an answer", job.more_time()).await.expect("it has it");
    drop(channel);
    let _channel = open().await.expect("nobody has it open");
    assert_eq!(soon("an answer", job.done()).await, Ok(()));
    Ok(())
}
