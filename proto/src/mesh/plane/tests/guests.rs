//! Nodes that hold no mesh together: hidden ones, and those that do not relay.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

impl Town {
    /// So many hidden nodes join by this one. Answers with the first.
    fn guests(&mut self, of: usize, count: usize) -> usize {
        let first = self.planes.len();
        self.hidden = true;
        (0..count).for_each(|_| _ = self.add(Some(of)));
        self.hidden = false;
        first
    }

    /// Two servers with so many hidden clients each, which are there before one dials the other.
    fn of_two_servers(clients: usize) -> Self {
        let mut town = Self::default();
        for server in [town.add(None), town.add_as(1_000 + clients, None)] {
            town.guests(server, clients);
        }
        town.run(SECOND * 10);
        let first = town.ids[0];
        town.with(1, |_, fx| fx.dial(first, Vec::new()));
        town.run(SECOND * 10);
        town
    }
}

#[test]
fn servers_stay_together_however_many_hidden_clients_they_have() {
    for clients in [20, 30, 50] {
        let mut town = Town::of_two_servers(clients);
        for _ in 0..5 {
            let is_whole = (0..town.planes.len()).all(|at| town.finds(at) == 2);
            assert!(is_whole, "{clients} clients, at {:?}", town.now());
            town.run(SECOND * 40);
        }
    }
}

#[test]
fn who_has_only_hidden_clients_left_looks_for_others_as_often_as_who_is_alone() {
    let mut town = Town::of_two_servers(1);
    town.part(vec![0, 2]);
    town.run(SECOND * 55);
    assert_eq!(town.finds(0), 1);
    town.part(Vec::new());
    town.run(SECOND * 12);
    assert_eq!([0, 1].map(|at| town.finds(at)), [2; 2]);
}

/// Each is behind a router that lets nobody in, and a program on its own machine dials it.
#[test]
fn a_program_beside_a_node_does_not_prove_that_others_can_dial_it() {
    let mut town = Town::default();
    let [first, node] = [None, Some(0)].map(|by| town.add(by));
    town.guests(node, 1);
    town.shut.insert(node);
    town.run(SECOND * 20);
    let known = town.views[first].0.lock().unwrap();
    assert_eq!([first, node].map(|at| known.node(&town.ids[at]).unwrap().dialable), [true, false]);
}

/// They have its clock.
#[test]
fn programs_beside_a_node_do_not_confirm_its_wrong_clock() {
    let mut town = Town { behind: SECOND * 9 * 3600, ..Town::default() };
    town.add(None);
    (0..2).for_each(|_| _ = town.add(Some(0)));
    town.behind = Duration::ZERO;
    let ahead = town.add(Some(0));
    town.run(SECOND * 10);
    town.guests(ahead, 4);
    town.run(SECOND * 10);
    assert_eq!([0, ahead, ahead + 1].map(|at| town.finds(at)), [4; 3]);
}

#[test]
fn all_are_found_where_few_relay() {
    // More than a relay has places for, were they to find other ways.
    for (nodes, relays) in [(30, &[3, 11, 17][..]), (60, &[0])] {
        let mut town = Town::default();
        for at in 0..nodes {
            town.no_relay = !relays.contains(&at);
            town.add((at > 0).then_some(0));
        }
        town.run(SECOND * 130);
        for _ in 0..3 {
            assert_eq!(town.missing(), 0, "of {nodes}");
            town.run(SECOND * 20);
        }
    }
}

#[test]
fn a_hidden_client_of_a_node_that_does_not_relay_finds_the_others() {
    let mut town = Town::default();
    let [first, _] = [None, Some(0)].map(|by| town.add(by));
    town.no_relay = true;
    let leaf = town.add(Some(first));
    town.run(SECOND * 10);
    let client = town.guests(leaf, 1);
    town.run(SECOND * 10);
    assert_eq!(town.finds(client), 3);
}

/// It said as much as it may in its time.
#[test]
fn who_leaves_says_so_whatever_it_said_before() {
    let mut town = Town::default();
    let [first, node] = [None, Some(0)].map(|by| town.add(by));
    town.run(SECOND * 10);
    for port in 0..6 {
        let now = town.now();
        town.planes[node].command(now, Command::Here { addresses: vec![([10, 0, 0, 1], port).into()] });
        town.drain(node);
        town.run(SECOND / 10);
    }
    town.end(node, true);
    town.run(SECOND);
    assert_eq!(town.views[first].0.lock().unwrap().node(&town.ids[node]), None);
}
