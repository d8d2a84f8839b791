//! An application with a `Table` of its own. All other states only grow, and each change of a `NetDb` moves its row in an index.

use std::collections::BTreeMap;

use net_proto::time::Duration;
use net_sdk::FoldError;
use net_sdk::fold::{Fold, Folded, Row, Table};
use serde::{Deserialize, Serialize};

use super::crew::{ALL, Crew, KEEP, Outcome, VOTERS};
use crate::grammar::work::magnitude;

const SHELVES: u64 = 2;

/// It is not found by its note.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    shelf: u64,
    note: String,
}

impl Row for Item {
    type Index = u64;

    fn indexes(&self) -> Vec<u64> {
        vec![self.shelf]
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Stock(Table<u64, Item>);

impl Fold for Stock {
    /// What is under that key from now on.
    type Record = (u64, Option<Item>);
    const NAME: &'static str = "stock";
    const VERSION: u8 = 1;

    fn apply(&mut self, _: u64, _: Duration, (key, item): Self::Record) -> Result<(), String> {
        match item {
            Some(item) if self.0.get(&key).is_some() => _ = self.0.change(&key, |old| *old = item),
            Some(item) => _ = self.0.insert(key, item),
            None => _ = self.0.remove(&key),
        }
        Ok(())
    }
}

fn opens(crew: &mut Crew, node: u32) -> Outcome<Folded<Stock>> {
    let log = crew.log(node);
    crew.does(node, "state: it opens", async move { log.fold().await })
}

/// The seed draws changes that make it larger and smaller, and who opens it anew. Each member finds by key and by index what a map has.
pub(super) fn drawn(crew: &mut Crew) -> Outcome {
    let keep = crew.case([ALL, KEEP]);
    crew.found(keep)?;
    let (mut all, mut model) = ([opens(crew, 1)?, opens(crew, 2)?, opens(crew, 3)?], BTreeMap::new());
    for _ in 0..40 {
        let (at, key, shelf) = (crew.rng.below(3) as usize, crew.rng.below(3), crew.rng.below(SHELVES));
        let note = "x".repeat(magnitude(&mut crew.rng, 2_000) as usize);
        let item = crew.rng.chance(800_000).then_some(Item { shelf, note });
        model.remove(&key);
        model.extend(item.clone().map(|item| (key, item)));
        let (node, stock) = (VOTERS[at], all[at].clone());
        let (rows, found) = crew.does(node, "available: a change is made", async move {
            let state = stock.through(stock.append(&(key, item))?.await?).await?;
            let owned = |(key, item): (&u64, &Item)| (*key, item.clone());
            let found = (0..SHELVES).flat_map(|shelf| state.0.find(&shelf)).map(owned);
            Ok::<_, FoldError>((BTreeMap::from_iter(state.0.iter().map(owned)), BTreeMap::from_iter(found)))
        })?;
        crew.holds(&format!("state: {node} has the rows that the records give"), rows == model)?;
        crew.holds(&format!("indexed: {node} finds the rows as they are now"), found == model)?;
        if crew.rng.chance(400_000) {
            let stock = all[at].clone();
            crew.on(node, "closed: a state is", async move { stock.close().await })?;
            all[at] = opens(crew, node)?;
        }
    }
    Ok(())
}
