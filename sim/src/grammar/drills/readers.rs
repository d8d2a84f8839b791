//! Which member serves a subscriber or a worker, and what comes again at the next one.

use net_sdk::channel::{Cursor, Item};

use super::crew::{ALL, Crew, DESK, KEEP, Outcome, RECORDS, WATCH};
use super::events::{CHANNEL, MANY, come, open, publish};
use super::gaps::megabytes;
use super::walks::grows_beyond_backup;
use crate::LinkConfig;
use crate::grammar::work::ms;
use crate::plan::DiskFault;

/// The near member opens the name later, and may be behind for a while. In the end events cross no slow link, and none has come twice.
pub(super) fn nearer(crew: &mut Crew) -> Outcome {
    const FAR: u64 = 200;
    const EVENTS: u8 = 40;
    // Else the near member would pass on the packets of the others.
    crew.does_without_relays()?;
    crew.found(ALL)?;
    crew.elects(1)?;
    [1, 2].into_iter().for_each(|node| crew.world.set_links(DESK, node, &LinkConfig::delay(ms(FAR))));
    let (channel, mesh) = (open(crew, 1, MANY)?, crew.mesh(DESK)?);
    let mut items = crew.does(DESK, "events: a subscriber joins", async move {
        mesh.subscribe(CHANNEL).after(Cursor::default()).await
    })?;
    let had = crew.begins(DESK, async move {
        let mut had = Vec::new();
        while had.len() < EVENTS.into() {
            match items.next().await? {
                Item::Event(event) => had.extend_from_slice(&event.bytes),
                Item::Lost { .. } => return None,
                _ => {}
            }
        }
        Some(had)
    });
    publish(crew, 1, &channel, 0..1)?;
    crew.world.run_for(WATCH)?;
    let _near = open(crew, 3, MANY)?;
    let lags = crew.case([false, true]);
    if lags {
        crew.folder(3, RECORDS).worsen(0, &DiskFault::Slow(ms(700)));
    }
    for number in 1..EVENTS - 1 {
        if lags && number == EVENTS / 2 {
            crew.folder(3, RECORDS).mend(0);
        }
        publish(crew, 1, &channel, number..number + 1)?;
        crew.world.run_for(ms(600))?;
    }
    let since = crew.world.now();
    publish(crew, 1, &channel, EVENTS - 1..EVENTS)?;
    let had = crew.ends("events: a subscriber gets the last one", &had)?;
    crew.equal("events: a subscriber gets each one once", had, Some((0..EVENTS).collect()))?;
    crew.holds("near: a subscriber has returned to the nearest member", crew.world.now() - since < ms(FAR))
}

/// It comes again at the member that takes over, unless it was read. No worker is there to ask that one.
pub(super) fn dead_letter(crew: &mut Crew) -> Outcome {
    crew.found(ALL)?;
    let (channel, mesh) = (open(crew, 1, MANY)?, crew.mesh(1)?);
    let mut jobs =
        crew.does(1, "jobs: a worker joins", async move { mesh.subscribe(CHANNEL).group("workers").await })?;
    crew.world.run_for(WATCH / 4)?;
    publish(crew, 1, &channel, 7..8)?;
    let (is_read, mut letters) = (crew.case([false, true]), channel.dead_letters());
    let next = crew.has_begun(1, async move {
        for _ in 0..5 {
            drop(jobs.next().await);
        }
        if is_read {
            letters.next().await;
            letters.next().await;
        }
        jobs.next().await.is_some()
    })?;
    crew.wait("jobs: one fails five times at most", 5 * WATCH, &[next])?;
    let mut letters = open(crew, 2, MANY)?.dead_letters();
    let again = [crew.begins(2, async move { letters.next().await.map(|it| it.event.bytes.to_vec()) })];
    crew.wait("jobs: only the lender has dead letters", WATCH, &again)?;
    crew.kills(1);
    if is_read {
        return crew.wait("jobs: a dead letter that was read comes no more", 5 * WATCH, &again);
    }
    let letter = crew.ends("jobs: a dead letter that was not read comes again", &again[0])?;
    crew.equal("jobs: it is the same one", letter, Some(vec![7]))
}

/// A machine is put back to when it voted alone, and is nearest to the subscriber. That gets the events of the side with more voters.
pub(super) fn outnumbered(crew: &mut Crew) -> Outcome {
    crew.keep = crew.case([ALL, KEEP]);
    grows_beyond_backup(crew)?;
    crew.elects(2)?;
    let greater = open(crew, 2, MANY)?;
    publish(crew, 2, &greater, 0..3)?;
    crew.closes(1)?;
    crew.cuts(1, true);
    crew.copies(RECORDS, DESK, 1);
    crew.open(&[1])?;
    let smaller = open(crew, 1, MANY)?;
    publish(crew, 1, &smaller, 100..103)?;
    crew.cuts(1, false);
    [2, 3].into_iter().for_each(|node| crew.world.set_links(DESK, node, &LinkConfig::delay(ms(100))));
    crew.shows(1, "told: that its side is the smaller one", 5 * WATCH, &|it| it.is_outnumbered)?;
    publish(crew, 1, &smaller, 103..104)?;
    crew.world.run_for(WATCH)?;
    crew.shows(2, "told: that its side is the greater one", ms(0), &|it| !it.is_outnumbered)?;
    come(crew, 0..3)
}

/// A subscriber waits at a member whose disk hangs so briefly that it goes on serving, and that then goes on from a snapshot. No event
/// follows that would wake it.
pub(super) fn leapt(crew: &mut Crew) -> Outcome {
    crew.found(KEEP)?;
    crew.elects(1)?;
    let node = crew.case([3, DESK]);
    let (own, mesh) = (open(crew, 3, MANY)?, crew.mesh(node)?);
    let mut items = crew.does(node, "events: a subscriber joins", async move {
        mesh.subscribe(CHANNEL).after(Cursor::default()).await
    })?;
    publish(crew, 3, &own, 0..1)?;
    let had = crew.begins(node, async move {
        let mut had = Vec::new();
        while had.len() < 4 {
            if let Item::Event(event) = items.next().await? {
                had.extend_from_slice(&event.bytes);
            }
        }
        Some(had)
    });
    let other = open(crew, 1, MANY)?;
    crew.world.run_for(WATCH)?;
    crew.folder(3, RECORDS).stall();
    // Else it would still get the events as records.
    megabytes(crew, 1, 6)?;
    publish(crew, 1, &other, 1..4)?;
    megabytes(crew, 1, 3)?;
    // No snapshots are held back for it once the log rests.
    crew.world.run_for(WATCH / 2)?;
    drop(other);
    crew.folder(3, RECORDS).go_on();
    let had = crew.ends("events: a subscriber gets those of a snapshot", &had)?;
    crew.equal("events: a subscriber gets each one once", had, Some((0..4).collect()))
}
