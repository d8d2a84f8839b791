//! Nodes of two subnets hear of their own and of the gateways between them; what the root of the mesh says reaches all.

use std::string::String;

use super::*;
use crate::authority::{Guard, Right};
use crate::mesh::flood::Frame;
use crate::mesh::index::{Capabilities, SUMMARY, Want};
use crate::mesh::inquiry::Told;
use crate::mesh::plane::bridge::Viewer;
use crate::statement::VOID;

const PLACES: [&str; 2] = ["@eu", "@us"];

/// A gateway, number 0, and six nodes that it invited: odd ones in the first subnet, even ones in the second.
fn town(root: Option<Identity>) -> Town {
    let mut town = Town { root, subnets: PLACES.into(), ..Town::default() };
    let gateway = town.add(None);
    for at in 1..=6 {
        town.subnets = vec![if at % 2 == 1 { "@eu/plant" } else { "@us" }];
        town.add(Some(gateway));
    }
    town.run(Duration::from_secs(20));
    town
}

fn found(town: &Town) -> Vec<usize> {
    (0..town.planes.len()).map(|at| town.finds(at)).collect()
}

#[test]
fn a_gateway_finds_the_nodes_of_both_subnets_and_these_find_their_own() {
    let mut town = town(None);
    assert_eq!(found(&town), [7, 4, 4, 4, 4, 4, 4]);
    // Not only are the others not shown: what they say does not come here.
    let knows =
        |town: &Town, at: usize, of: usize| town.planes[at].flood.book().of(&town.ids[of]).next().is_some();
    assert!(knows(&town, 1, 3) && knows(&town, 1, 0) && !knows(&town, 1, 2) && !knows(&town, 2, 1));
    // That two of them are connected changes nothing, and they offer each other no lane again.
    let other = town.ids[2];
    town.wanted.insert((1, 2));
    town.with(1, |_, fx| fx.dial(other, Vec::new()));
    town.run(Duration::from_secs(120));
    let between = town.lanes.iter().filter(|lane| lane.ends == [1, 2] || lane.ends == [2, 1]);
    assert_eq!(between.count(), 1);
    assert_eq!(found(&town), [7, 4, 4, 4, 4, 4, 4]);
}

#[test]
fn subnets_go_on_without_their_gateway_and_another_one_takes_its_place() {
    let mut town = town(None);
    town.end(0, false);
    town.run(Duration::from_secs(20));
    assert_eq!(found(&town)[1..], [3; 6]);
    town.subnets = PLACES.into();
    let next = town.add(Some(1));
    let other = town.ids[2];
    town.wanted.insert((next, 2));
    town.with(next, |_, fx| fx.dial(other, Vec::new()));
    town.run(Duration::from_secs(20));
    assert_eq!(found(&town)[1..], [4, 4, 4, 4, 4, 4, 7]);
}

#[test]
fn who_names_no_subnet_finds_everybody_and_is_found_by_all() {
    let mut town = town(None);
    town.subnets = Vec::new();
    town.add(Some(0));
    town.run(Duration::from_secs(20));
    assert_eq!(found(&town)[..7], [8, 5, 5, 5, 5, 5, 5]);
    town.hidden = true;
    let visitor = town.add(Some(4));
    town.run(Duration::from_secs(20));
    assert_eq!(town.finds(visitor), 5, "what its neighbour knows");
}

/// The others hear of it over the first gateway, and dial it.
#[test]
fn a_gateway_that_came_by_one_subnet_gets_to_know_the_other() {
    let mut town = town(None);
    town.subnets = PLACES.into();
    town.add(Some(1));
    for _ in 0..15 {
        town.run(Duration::from_secs(60));
        if found(&town) == [8, 5, 5, 5, 5, 5, 5, 8] {
            return;
        }
    }
    panic!("{:?}", found(&town));
}

/// The root revokes somebody, and one node tells.
fn revoke(town: &mut Town, root: &Identity) -> Statement {
    let now = town.now();
    let wall = (NOON + now.since(Instant::ZERO)).as_micros() as Micros;
    let said = void(root, wall, Some(EntityId([9; 32]))).unwrap();
    town.planes[1].command(now, Command::Spread { call: 0, statement: said.to_vec() });
    town.drain(1);
    town.run(Duration::from_secs(1));
    said
}

fn all_know(town: &Town, said: &Statement) {
    for (at, view) in town.views.iter().enumerate() {
        assert_eq!(view.0.lock().unwrap().heard(&said.slot()), Some(said.serial), "node {at}");
    }
}

#[test]
fn what_the_root_revokes_is_known_in_all_subnets() {
    let root = Identity::from_seed(&[1; 32]);
    let mut town = town(Some(root.clone()));
    assert_eq!(found(&town), [7, 4, 4, 4, 4, 4, 4]);
    let said = revoke(&mut town, &root);
    all_know(&town, &said);
}

/// It is a node itself, as others in one subnet, and says again who it is.
#[test]
fn what_the_root_revoked_stays_so_where_its_own_node_takes_no_part() {
    let mut seed = [7; 32];
    seed[..8].copy_from_slice(&2u64.to_le_bytes());
    let root = Identity::from_seed(&seed);
    let mut town = town(Some(root.clone()));
    assert_eq!(town.ids[2], root.id());
    let (said, now) = (revoke(&mut town, &root), town.now());
    town.planes[2].command(now, Command::Here { addresses: vec![([10, 0, 9, 9], 7).into()] });
    town.drain(2);
    town.run(Duration::from_secs(5));
    all_know(&town, &said);
}

/// Also by who comes later, and by who hears only what its neighbour does.
#[test]
fn what_a_member_revokes_is_known_in_all_subnets_and_nothing_else_of_it() {
    let (mut town, mut seed) = (town(None), [7; 32]);
    seed[..8].copy_from_slice(&2u64.to_le_bytes());
    let (now, id) = (town.now(), town.ids[2]);
    let wall = (NOON + now.since(Instant::ZERO)).as_micros() as Micros;
    let mut issuer = Issuer::new(MeshId([1; 32]), Identity::from_seed(&seed));
    let said = issuer.issue(wall, VOID, &[9; 16], 86_400, &[]).unwrap();
    town.planes[2].command(now, Command::Spread { call: 0, statement: said.to_vec() });
    town.drain(2);
    town.run(Duration::from_secs(5));
    all_know(&town, &said);
    assert_eq!(found(&town), [7, 4, 4, 4, 4, 4, 4]);
    town.subnets = vec!["@eu"];
    let later = town.add(Some(1));
    town.run(Duration::from_secs(20));
    (town.subnets, town.hidden) = (Vec::new(), true);
    let visitor = town.add(Some(1));
    town.run(Duration::from_secs(20));
    all_know(&town, &said);
    for at in [1, 3, 5, later, visitor] {
        let kinds: Vec<_> = town.planes[at].flood.book().of(&id).map(|said| said.kind).collect();
        assert_eq!(kinds, [VOID, NODE], "node {at}");
        assert!(town.views[at].0.lock().unwrap().node(&id).is_none(), "node {at}");
    }
}

fn node(names: &[&str]) -> NodeSays {
    let names: Vec<String> = names.iter().copied().map(Into::into).collect();
    NodeSays { apart: !names.is_empty(), names, ..NodeSays::default() }
}

/// What a neighbour is given as news, and what is listed when it compares.
#[test]
fn a_neighbour_is_told_what_is_said_in_its_subnets() {
    let (now, wall) = (Instant::ZERO + DELAY, NOON.as_micros() as Micros);
    let root = Identity::from_seed(&[1; 32]);
    let mesh = MeshId(root.id().0);
    let mut flood = Flood::new(mesh, EntityId([9; 32]));
    let places: [&[&str]; 4] = [&["@eu"], &["@us"], &["@eu", "@us"], &[]];
    for (at, names) in places.iter().enumerate() {
        assert!(flood.up(now, peer(at)));
        flood.is_in(peer(at), Subnets::of(&node(names)));
    }
    let mut said: Vec<_> = (2..)
        .zip(places)
        .map(|(n, names)| {
            let mut issuer = Issuer::new(mesh, Identity::from_seed(&[n; 32]));
            issuer.issue(wall, NODE, b"", 3600, &node(names).to_vec()).unwrap()
        })
        .collect();
    said.push(void(&root, wall, Some(EntityId([7; 32]))).unwrap());
    said.iter().for_each(|said| flood.tell(now, wall, said.clone()));
    // Of the five, by their numbers.
    let all = [vec![0, 2, 3, 4], vec![1, 2, 3, 4], vec![0, 1, 2, 3, 4], vec![0, 1, 2, 3, 4]];
    let compares = Frame::Sums { first: 0, last: 255, sums: Vec::new() }.to_vec();
    for (at, expected) in all.into_iter().enumerate() {
        flood.receive(now, wall, peer(at), &compares).unwrap();
        let (mut given, mut listed) = (Vec::new(), Vec::new());
        while let Some(frame) = flood.next_frame(now, peer(at), 1 << 16) {
            match Frame::decode_exact(&frame).unwrap() {
                Frame::Give(all) => given.extend(all.iter().map(Statement::slot)),
                Frame::List { entries, .. } => listed.extend(entries.iter().map(|(slot, _)| *slot)),
                _ => {}
            }
        }
        for slots in [given, listed] {
            let which = said.iter().enumerate().filter(|(_, said)| slots.contains(&said.slot()));
            assert_eq!(which.map(|(number, _)| number).collect::<Vec<_>>(), expected, "neighbour {at}");
        }
    }
}

fn says(town: &mut Town, at: usize, said: &Capabilities) {
    let (now, body) = (town.now(), said.check().unwrap());
    town.planes[at].command(now, Command::Say { call: 0, part: b"offers".into(), body });
    town.drain(at);
    town.run(Duration::from_secs(5));
}

fn fits(query: &str) -> Want {
    Want::Fits(query.into())
}

/// Whether node 1, which bears `@eu/plant`, asks a gateway for this.
fn asks(town: &Town, want: &Want) -> bool {
    let (known, mine) = (town.views[1].0.lock().unwrap(), BTreeSet::from(["@eu".into()]));
    !known.leads(&EntityId([0; 32]), &mine, &want.sieve().unwrap()).is_empty()
}

#[test]
fn a_summary_has_what_is_open_and_for_whom_there_is_more() {
    let mut town = town(None);
    let channel = |name: &str| caps().tag("chan").tag(&std::format!("chan:{name}"));
    let names = |names: &str| Want::Channels(names.into());
    let some = channel("news/*").tag("nrpc:print").only_for("@us", channel("plant/*").tag("nrpc:stop"));
    says(&mut town, 2, &some);
    says(&mut town, 3, &caps().tag("gpu"));
    let all = [names("news/7"), names("*"), fits("nrpc(\"print\")")];
    assert!(all.iter().all(|want| asks(&town, want)));
    let none = [names("plant/7"), fits("nrpc(\"stop\")"), fits("gpu")];
    assert_eq!(none.each_ref().map(|want| asks(&town, want)), [false; 3]);
    // What a subnet keeps to itself changes nothing in it, and nothing is said again.
    let summaries = |town: &Town| {
        let said = town.planes[1].flood.book().of(&town.ids[0]).filter(|said| said.kind == SUMMARY);
        said.cloned().collect::<Vec<_>>()
    };
    let before = summaries(&town);
    says(&mut town, 4, &caps().only_for("@us/west", channel("dock/*")));
    town.run(Duration::from_secs(600));
    assert_eq!((before.len(), summaries(&town)), (2, before));
    says(&mut town, 4, &caps().only_for("@eu/dock", channel("dock/*")));
    assert!(none.iter().all(|want| asks(&town, want)), "only the gateway knows what it is, and for whom");
}

#[test]
fn summaries_are_said_again_before_they_are_over() {
    let mut town = Town { subnets: PLACES.into(), ..Town::default() };
    let gateway = town.add(None);
    for subnet in ["@eu/plant", "@us"] {
        town.subnets = vec![subnet];
        town.add(Some(gateway));
    }
    town.run(Duration::from_secs(7 * 3600));
    assert!(asks(&town, &fits("number")));
    town.end(2, true);
    town.run(Duration::from_secs(10));
    assert!(!asks(&town, &fits("")), "it reaches nobody there");
}

/// Only its neighbours hear what its clock says: all others go by their own.
#[test]
fn summaries_of_a_gateway_whose_clock_is_hours_behind_hold_as_long_as_others() {
    let hour = Duration::from_secs(3600);
    let mut town = Town { subnets: PLACES.into(), behind: hour * 9, ..Town::default() };
    let gateway = town.add(None);
    town.behind = Duration::ZERO;
    for subnet in ["@eu/plant", "@us"] {
        town.subnets = vec![subnet];
        town.add(Some(gateway));
    }
    town.run(Duration::from_secs(20));
    assert!(asks(&town, &fits("number")));
    let later = (NOON + hour * 5).as_micros() as Micros;
    let mut said = town.planes[1].flood.book().of(&town.ids[gateway]).filter(|said| said.kind == SUMMARY);
    assert!(said.all(|said| !said.is_over(later)));
}

/// Another gateway is slower to notice that a node is dead.
#[test]
fn a_gateway_passes_on_nothing_that_another_one_told_it() {
    let mut town = town(None);
    says(&mut town, 2, &caps().tag("gpu"));
    let told = Told { id: town.ids[2], ..crate::mesh::inquiry::tests::told(0) };
    let (now, ask) =
        (town.now(), Across::Enter { inquiry: 1, gateway: town.ids[4], came: vec![told], gone: vec![] });
    town.planes[0].command(now, Command::Across { call: 0, ask });
    town.drain(0);
    assert!(asks(&town, &fits("gpu")));
    town.end(2, false);
    town.run(Duration::from_secs(20));
    assert_eq!((town.finds(0), asks(&town, &fits("gpu"))), (7, false));
    let now = town.now();
    town.planes[0].command(now, Command::Across { call: 0, ask: Across::Forget { inquiry: 1 } });
    town.drain(0);
    assert_eq!(town.finds(0), 6);
}

/// What a gateway answers who is in none of its subnets.
#[test]
fn others_are_told_what_is_for_everybody_and_for_their_names() {
    let [root, there, asks] = [1, 2, 3].map(|n| Identity::from_seed(&[n; 32]));
    let (mesh, wall, me) = (MeshId(root.id().0), NOON.as_micros() as Micros, EntityId([4; 32]));
    let grant = |to: &Identity, name| root.grant(to.id()).join().bear(name).issue(NOON).unwrap();
    let (mut known, mut flood, mut issuer) =
        (Known::new(me), Flood::new(mesh, me), Issuer::new(mesh, there.clone()));
    let open = caps().tag("gpu").tag("nrpc:stop").tag("nrpc:print").tag("chan").tag("chan:stop");
    let body = open.only_for("@us", caps().tag("spare")).only_for("@eu/*", caps().tag("cheap"));
    let says = NodeSays { proof: grant(&there, "@us").to_vec(), ..node(&["@us"]) };
    for (kind, body) in [(NODE, says.to_vec()), (crate::mesh::index::TAGS, body.check().unwrap())] {
        let said = issuer.issue(wall, kind, b"", 60, &body).unwrap();
        known.hear(&said, true);
        flood.tell(Instant::ZERO, wall, said);
    }
    known.index.bears(me, ["@us"]);
    let all = fits("").sieve().unwrap();
    assert_eq!(known.candidates("@us", &all), None, "no way leads there");
    known.routes.own(there.id(), Some(0));
    let tree = known.routes.tree();
    known.plant(&tree, &Subnets::of(&node(&PLACES)));
    assert!(known.candidates("@us", &all).is_some() && known.candidates("@eu", &all).is_none());
    let mut authority = Authority::new(&mesh).unwrap();
    authority.show(&asks.id(), grant(&asks, "@eu/plant"));
    let finds = |authority: &Authority, query: &str| {
        let viewer = Viewer { authority: Some(authority), wall, id: asks.id() };
        let names = viewer.names(vec!["@eu/plant".into(), "@us".into()]);
        viewer.export(flood.book(), &known, &names, &fits(query).sieve().unwrap(), there.id()).is_some()
    };
    let [stop, print] = ["nrpc(\"stop\")", "nrpc(\"print\")"];
    assert_eq!(
        ["gpu", "spare", "cheap", stop].map(|query| finds(&authority, query)),
        [true, false, true, true]
    );
    let some = Guard::new([Right::See]).open_to("@us");
    authority.hear(wall, &some.issue(&root, wall, "stop").unwrap());
    authority.guard("*", some).unwrap();
    assert_eq!([stop, "chan", print].map(|query| finds(&authority, query)), [false, false, true]);
    authority.show(&asks.id(), root.grant(asks.id()).see("stop").issue(NOON).unwrap());
    assert!(finds(&authority, stop) && finds(&authority, "chan"));
}

#[test]
fn the_word_of_a_gateway_gives_no_right() {
    let [root, there, me] = [1, 2, 3].map(|n| Identity::from_seed(&[n; 32]));
    let wall = NOON.as_micros() as Micros;
    let mut authority = Authority::new(&MeshId(root.id().0)).unwrap();
    authority.hear(wall, &Guard::new([Right::Host]).issue(&root, wall, "*").unwrap());
    let grant = root.grant(there.id()).join().bear("@us").host("news").issue(NOON).unwrap().to_vec();
    let tags = caps().tag("chan:news").tag("chan:plant/*").tag("replica:news").to_vec();
    let names = vec!["@us".into(), "admin".into()];
    let told = Told { id: there.id(), names, grant, tags, ..crate::mesh::inquiry::tests::told(0) };
    let believe = |authority: &Authority, told: &Told| {
        Viewer { authority: Some(authority), wall, id: me.id() }.believe(told)
    };
    let counts = Told { names: vec!["@us".into()], tags: caps().tag("chan:news").to_vec(), ..told.clone() };
    assert_eq!(believe(&authority, &told), Some(counts));
    assert_eq!(believe(&authority, &Told { grant: Vec::new(), ..told.clone() }), None);
    authority.hear(wall, &void(&root, wall, Some(there.id())).unwrap());
    assert_eq!(believe(&authority, &told), None);
}

/// `plant/7` may be published on `plant/*`, which no summary has then.
#[test]
fn channels_are_asked_for_if_the_root_hides_a_name_beside_them() {
    let (town, want) = (town(None), Want::Channels("plant/7".into()));
    assert!(!asks(&town, &want));
    let (on, guard) = ((EntityId([0; 32]), "plant/secret".into()), Guard::new([Right::See]).open_to("@eu/*"));
    town.views[1].0.lock().unwrap().guards.insert(on, (0, guard));
    assert!(asks(&town, &want) && !asks(&town, &fits("gpu")));
}

#[test]
fn what_a_gateway_tells_of_its_subnet_is_not_undone_by_one_that_is_not_there() {
    let mut town = town(None);
    let (id, gpu) = (town.ids[2], caps().tag("gpu").to_vec());
    for (inquiry, by, tags) in [(1, 0, gpu.clone()), (2, 3, Vec::new())] {
        let told = Told { id, names: vec!["@us".into()], tags, ..crate::mesh::inquiry::tests::told(0) };
        let (now, gateway) = (town.now(), town.ids[by]);
        let ask = Across::Enter { inquiry, gateway, came: vec![told], gone: vec![] };
        town.planes[1].command(now, Command::Across { call: 0, ask });
        town.drain(1);
        assert_eq!(town.views[1].0.lock().unwrap().told(&id).map(|told| &told.tags), Some(&gpu));
    }
}

/// Which bug is planted is a setting of the process, so one test tries all.
#[cfg(feature = "planted")]
#[test]
#[ignore = "other tests would have the bugs, too: run it alone"]
fn planted_bugs_of_subnets_are_found() {
    use crate::planted::{Bug, choose};

    let tests: [(Bug, fn()); 5] = [
        (Bug::SummaryLeaks, a_summary_has_what_is_open_and_for_whom_there_is_more),
        (Bug::GatewayLoops, a_gateway_passes_on_nothing_that_another_one_told_it),
        (Bug::VoidStays, what_the_root_revokes_is_known_in_all_subnets),
        (Bug::NameUnproven, others_are_told_what_is_for_everybody_and_for_their_names),
        (Bug::CompleteLies, crate::mesh::inquiry::tests::an_answer_that_is_cut_says_so),
    ];
    for (bug, test) in tests {
        test();
        choose(bug);
        let found = std::panic::catch_unwind(test).is_err();
        choose(Bug::None);
        assert!(found, "{bug:?}");
    }
}
