//! The records of a `NetDb`, and the state in its snapshots. Postcard reads a number in more than one form, so they are not canonical:
//! what is read has to come back the same once it is written, and has to be fit for use.

use std::time::Duration;

use net_proto::registry::Decoder;
use net_sdk::db::{Change, Models};
use net_sdk::fold::{Fold, Row, Table};
use net_shell::log::{record_value, value_record};

pub(super) const DECODERS: [Decoder; 2] =
    [Decoder { name: "db-change", check: check_change }, Decoder { name: "db-state", check: check_state }];

const TIME: Duration = Duration::from_secs(100);

/// One of each kind. The first two make the task 1 and the memory 2.
pub(super) fn changes() -> [Change; 9] {
    [
        Change::TaskCreated { title: "tea".into() },
        Change::MemoryStored {
            content: "é".into(),
            tags: vec!["a".into(), "b".into()],
            source: "Ada".into(),
        },
        Change::TaskRenamed { id: 1, title: String::new() },
        Change::TaskCompleted { id: 1 },
        Change::MemoryRewritten { id: 2, content: "x".into() },
        Change::MemoryRetagged { id: 2, tags: vec!["c".into(), "c".into()] },
        Change::MemoryPinned { id: 2, is_pinned: true },
        Change::TaskDeleted { id: 1 },
        Change::MemoryDeleted { id: 2 },
    ]
}

/// After so many of the [`changes`].
pub(super) fn models(count: usize) -> Models {
    let mut models = Models::default();
    for (position, change) in (1..).zip(changes()).take(count) {
        models.apply(position, TIME, change).expect("its row is there");
    }
    models
}

pub(super) fn record(change: &Change) -> Vec<u8> {
    value_record(1, change).expect("postcard writes it")
}

pub(super) fn state(models: &Models) -> Vec<u8> {
    value_record(Models::VERSION, models).expect("postcard writes it")
}

fn check_change(bytes: &[u8]) {
    let Ok(change) = Models::decode(bytes) else { return };
    assert_eq!(Models::decode(&record(&change)).as_ref(), Ok(&change));
    let mut models = models(2);
    _ = models.apply(3, TIME, change);
    check_indexes(&models.tasks);
    check_indexes(&models.memories);
}

fn check_state(bytes: &[u8]) {
    let read = |bytes: &[u8]| record_value::<Models>(Models::VERSION, 0, bytes);
    let Ok(mut models) = read(bytes) else { return };
    let again = read(&state(&models)).expect("it was written just now");
    assert!(again.tasks == models.tasks && again.memories == models.memories, "{models:?}");
    _ = models.apply(3, TIME, Change::TaskCompleted { id: 1 });
    _ = models.apply(4, TIME, Change::MemoryDeleted { id: 2 });
    check_indexes(&models.tasks);
    check_indexes(&models.memories);
}

/// The indexes have what the rows say, and nothing else.
fn check_indexes<V: Row>(table: &Table<u64, V>) {
    let mut said: Vec<(V::Index, u64)> = Vec::new();
    for (id, row) in table.iter() {
        said.extend(row.indexes().into_iter().map(|index| (index, *id)));
    }
    said.sort();
    said.dedup();
    assert!(table.range(..).map(|(id, _)| *id).eq(said.iter().map(|(_, id)| *id)));
}
