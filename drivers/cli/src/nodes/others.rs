//! Who comes to the mesh and who goes, as `net node` tells it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net_sdk::{EntityId, Mesh, pred};
use serde_json::{Value, json};

use crate::output::{Output, several};
use crate::visit;

/// How often it is looked. Whoever is seen twice in a row is there, and who is missed twice is gone: names come a moment after their
/// nodes, and a link that flickers is no news.
const LOOK: Duration = Duration::from_secs(1);
/// Nodes that are named a look; of more only the number is told.
const NAMED: usize = 4;

/// Nodes with their names. Who is gone may be forgotten by the mesh.
type Nodes = BTreeMap<EntityId, Option<String>>;

/// What changed between two looks.
#[derive(Debug, Default, PartialEq)]
struct News {
    came: Nodes,
    gone: Nodes,
}

/// The others, as they were told.
#[derive(Debug, Default)]
struct Others {
    told: Nodes,
    last: BTreeSet<EntityId>,
}

impl Others {
    fn look(&mut self, now: BTreeSet<EntityId>, name: impl Fn(EntityId) -> Option<String>) -> News {
        let new = now.intersection(&self.last).filter(|id| !self.told.contains_key(id));
        let came: Nodes = new.map(|id| (*id, name(*id))).collect();
        let stays = |id| now.contains(id) || self.last.contains(id);
        let away = self.told.iter().filter(|(id, _)| !stays(*id));
        let gone: Nodes = away.map(|(id, name)| (*id, name.clone())).collect();
        self.told.extend(came.clone());
        self.told.retain(|id, _| !gone.contains_key(id));
        self.last = now;
        News { came, gone }
    }
}

/// Tells it until the mesh ends.
pub async fn tell(mesh: &Mesh, output: Output) {
    let (mut others, mut looks) = (Others::default(), tokio::time::interval(LOOK));
    loop {
        looks.tick().await;
        let there = mesh.find_nodes(pred!()).into_iter().map(|found| found.id).filter(|id| *id != mesh.id());
        let news = others.look(there.collect(), |id| visit::name(mesh, id));
        if !(news.came.is_empty() && news.gone.is_empty()) {
            output.emit(&json!({
                "event": "nodes", "came": listed(&news.came), "gone": listed(&news.gone), "others": others.told.len(),
            }));
            output.say(line(&news, others.told.len()));
        }
    }
}

/// All of them, for programs.
fn listed(nodes: &Nodes) -> Value {
    nodes.iter().map(|(id, name)| json!({"id": id.to_string(), "name": name})).collect()
}

/// One line, however many they are.
fn line(News { came, gone }: &News, others: usize) -> String {
    let who = |nodes: &Nodes, what: &str| {
        let names = nodes.iter().map(|(id, name)| visit::called(*id, name.as_deref()));
        match nodes.len() {
            0 => None,
            1..=NAMED => Some(format!("{} {what}", names.collect::<Vec<_>>().join(", "))),
            many => Some(format!("{} {what}", several(many as u64, "node"))),
        }
    };
    let all: Vec<String> = who(came, "came").into_iter().chain(who(gone, "went")).collect();
    format!("{}; {} in the mesh", all.join(", "), several(others as u64, "other"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: impl IntoIterator<Item = u8>) -> Nodes {
        ids.into_iter().map(|id| (EntityId([id; 32]), Some(format!("n{id}")))).collect()
    }

    #[test]
    fn who_stays_came_and_who_stays_away_is_gone() {
        let mut others = Others::default();
        let mut look = |now: &[u8]| {
            let now = nodes(now.iter().copied()).into_keys().collect();
            let News { came, gone } = others.look(now, |id| Some(format!("n{}", id.0[0])));
            (came, gone)
        };
        let quiet = (nodes([]), nodes([]));
        assert_eq!(look(&[1]), quiet, "it may say its name yet");
        assert_eq!(look(&[1, 2]), (nodes([1]), nodes([])));
        assert_eq!(look(&[1]), quiet, "2 flickered");
        assert_eq!(look(&[]), quiet);
        assert_eq!(look(&[1]), quiet, "so did 1");
        assert_eq!((look(&[]), look(&[])), (quiet.clone(), (nodes([]), nodes([1]))));
    }

    #[test]
    fn hundreds_take_one_line() {
        let news = |came, gone| News { came: nodes(0..came), gone: nodes(0..gone) };
        assert_eq!(line(&news(1, 0), 1), "n0 (aaaaaaaaaa…) came; 1 other in the mesh");
        assert_eq!(line(&news(200, 1), 200), "200 nodes came, n0 (aaaaaaaaaa…) went; 200 others in the mesh");
    }
}
