//! Neighbours that lie about the time.

use super::*;
use crate::mesh::flood::Want;
use crate::statement::Slot;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

impl Town {
    /// So many nodes that say nothing of themselves join by this one, and tell it a time.
    fn outvote(&mut self, at: usize, liars: usize, time: Duration) {
        self.hidden = true;
        for _ in 0..liars {
            let liar = self.add(Some(at));
            self.liars.insert(liar, time);
        }
        self.hidden = false;
    }
}

/// Ids are free, so one machine can be most neighbours of any node. All that was said before is over in the end.
#[test]
fn who_is_outvoted_on_the_time_finds_all_and_is_found() {
    for time in [NOON + HOUR * 9, NOON - HOUR * 9, NOON + HOUR * 20_000, SECOND] {
        let mut town = Town::default();
        let first = town.add(None);
        (0..2).for_each(|_| _ = town.add(Some(first)));
        town.run(SECOND * 10);
        town.outvote(first, 5, time);
        town.run(SECOND * 10);
        assert_eq!(
            town.planes[first].clock.mesh(town.now()).map(|mesh| mesh / 3_600_000_000),
            Some(time.as_secs() / 3600)
        );
        let late = town.add(Some(first));
        for time in [SECOND * 10, HOUR * 7] {
            town.run(time);
            assert_eq!([0, 1, 2, late].map(|at| town.finds(at)), [4; 4]);
            let (now, unix) = (town.now(), NOON + town.now().since(Instant::ZERO));
            town.planes[first].handle(now, In::Wall(WallClock { unix, max_error: Duration::ZERO }));
            town.drain(first);
        }
        assert_eq!(town.troubles, []);
    }
}

/// Most of its neighbours say that its clock is right.
#[test]
fn one_honest_neighbour_is_enough_for_a_clock_that_is_hours_off() {
    for (others, own) in [(Duration::ZERO, HOUR * 9), (HOUR * 9, Duration::ZERO)] {
        let mut town = Town { behind: others, ..Town::default() };
        let first = town.add(None);
        (0..2).for_each(|_| _ = town.add(Some(first)));
        town.behind = own;
        let wrong = town.add(Some(first));
        town.outvote(wrong, 5, NOON - own);
        town.run(SECOND * 20);
        assert_eq!([0, 1, 2, wrong].map(|at| town.finds(at)), [4; 4]);
    }
}

/// Each time would cost a signature for all that the node says, and all others would have to check these.
#[test]
fn who_tells_another_time_with_each_message_does_not_have_all_said_again_as_often() {
    let mut town = Town::default();
    let first = town.add(None);
    let liar = town.add(Some(first));
    town.run(SECOND * 10);
    let on = town.lanes.iter().position(|joined| joined.open).unwrap();
    let slot = Slot::of(&town.ids[first], NODE, b"");
    let said = |town: &Town| town.planes[first].flood.book().get(&slot).cloned().unwrap();
    let mut serials = BTreeSet::new();
    for time in [NOON, NOON + HOUR * 20].repeat(50) {
        town.liars.insert(liar, time);
        let (now, want) = (town.now(), Want { wants: true, clock: time.as_millis() as u64 });
        town.planes[first].handle(now, In::Msg(peer(liar), lane(on), 0, &want.frame()));
        town.drain(first);
        town.run(SECOND / 10);
        serials.insert(said(&town).serial);
    }
    assert!((2..=10).contains(&serials.len()), "{}", serials.len());
    town.run(SECOND * 60);
    assert!(said(&town).ttl > 25 * 3600, "the last time that was told is covered");
}

/// The offer was said while a later time was told. Who kept it could show it to all when its withdrawal is over.
#[test]
fn a_withdrawal_holds_as_long_as_the_offer_whatever_time_was_told_in_between() {
    let mut town = Town::default();
    let first = town.add(None);
    let liar = town.add(Some(first));
    town.liars.insert(liar, NOON + HOUR * 20);
    town.run(SECOND * 10);
    let slot = Slot::of(&town.ids[first], TAGS, b"app");
    let said = |town: &Town| town.planes[first].flood.book().get(&slot).cloned().unwrap();
    let offer = said(&town);
    assert!(offer.ttl > 25 * 3600);
    town.part(vec![liar]);
    town.run(SECOND * 10);
    assert_eq!(town.planes[first].clock.lead(), 0);
    let now = town.now();
    town.planes[first].command(now, Command::Say { call: 1, part: b"app".to_vec(), body: Vec::new() });
    town.drain(first);
    let withdrawal = said(&town);
    assert!(withdrawal.body.is_empty() && withdrawal.end() >= offer.end());
}
