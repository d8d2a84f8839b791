//! Rows that are found by more than their key.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A row of a [`Table`].
pub trait Row: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// What rows are found by: usually an `enum` with a variant for each index.
    type Index: Clone + Ord + Send + Sync + 'static;

    /// All that this row is found by now.
    fn indexes(&self) -> Vec<Self::Index>;
}

/// Rows by key, and by whatever else [`Row::indexes`] says. For the state of a [`Fold`](super::Fold).
///
/// ```
/// use net_sdk::fold::{Row, Table};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Clone, Serialize, Deserialize)]
/// struct Machine { site: String, hours: u32 }
///
/// #[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
/// enum By { Site(String), Hours(u32) }
///
/// impl Row for Machine {
///     type Index = By;
///     fn indexes(&self) -> Vec<By> {
///         vec![By::Site(self.site.clone()), By::Hours(self.hours)]
///     }
/// }
///
/// let mut machines = Table::default();
/// machines.insert("press", Machine { site: "Bern".into(), hours: 70 });
/// machines.insert("saw", Machine { site: "Bern".into(), hours: 900 });
/// machines.change(&"press", |press| press.hours += 1);
///
/// assert_eq!(machines.find(&By::Site("Bern".into())).count(), 2);
/// let (oldest, _) = machines.range(By::Hours(0)..=By::Hours(u32::MAX)).next_back().unwrap();
/// assert_eq!(*oldest, "saw");
/// ```
#[derive(Clone)]
pub struct Table<K, V: Row> {
    /// Shared with copies of the table, which are made for slow readers.
    rows: BTreeMap<K, Arc<V>>,
    found: BTreeMap<(V::Index, At<K>), Arc<V>>,
    changed: u64,
}

/// A key, or where all keys begin and end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum At<K> {
    Begin,
    Key(K),
    End,
}

/// Changes of all tables. So tables with the same number have the same rows, also if one was computed anew.
static CHANGES: AtomicU64 = AtomicU64::new(1);

impl<K, V: Row> Default for Table<K, V> {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), found: BTreeMap::new(), changed: 0 }
    }
}

impl<K, V: Row> Table<K, V> {
    /// The number of its last change; 0 if it was always empty.
    pub(super) const fn changed(&self) -> u64 {
        self.changed
    }
}

/// The rows are the same. What they are found by follows from them.
impl<K: PartialEq, V: Row + PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.rows == other.rows
    }
}

impl<K: fmt::Debug, V: Row + fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.rows, f)
    }
}

impl<K: Clone + Ord, V: Row> Table<K, V> {
    /// Puts a row there; the one that was there before.
    pub fn insert(&mut self, key: K, row: V) -> Option<V> {
        let old = self.remove(&key);
        let row = Arc::new(row);
        for index in row.indexes() {
            self.found.insert((index, At::Key(key.clone())), row.clone());
        }
        self.rows.insert(key, row);
        self.changed = if net_proto::planted!(ChangesPerTable) {
            self.changed + 1
        } else {
            CHANGES.fetch_add(1, Relaxed)
        };
        old
    }

    /// Removes a row.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let row = self.rows.remove(key)?;
        for index in row.indexes() {
            self.found.remove(&(index, At::Key(key.clone())));
        }
        if !net_proto::planted!(FoldRemovalUntold) {
            self.changed = CHANGES.fetch_add(1, Relaxed);
        }
        Some(Arc::unwrap_or_clone(row))
    }

    /// Changes a row; what `change` answers. `None`: there is no such row.
    pub fn change<T>(&mut self, key: &K, change: impl FnOnce(&mut V) -> T) -> Option<T> {
        let mut row = self.remove(key)?;
        let answer = change(&mut row);
        self.insert(key.clone(), row);
        Some(answer)
    }

    /// The row with this key.
    pub fn get(&self, key: &K) -> Option<&V> {
        self.rows.get(key).map(|row| &**row)
    }

    /// How many rows there are.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// All rows, in the order of their keys.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&K, &V)> {
        self.rows.iter().map(|(key, row)| (key, &**row))
    }

    /// The rows that are found by this, in the order of their keys. Takes time for these only, not for all.
    pub fn find<'a>(
        &'a self,
        index: &V::Index,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        self.between(Included(index), Included(index))
    }

    /// The rows that are found by anything in this range, in its order. A row comes once for each of its indexes there.
    ///
    /// # Panics
    /// If the range ends before it begins.
    pub fn range<'a, R: RangeBounds<V::Index>>(
        &'a self,
        range: R,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V, R> {
        self.between(range.start_bound(), range.end_bound())
    }

    fn between<'a>(
        &'a self,
        from: Bound<&V::Index>,
        to: Bound<&V::Index>,
    ) -> impl DoubleEndedIterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let from = match from {
            Included(index) => Included((index.clone(), At::Begin)),
            Excluded(index) => Excluded((index.clone(), At::End)),
            Unbounded => Unbounded,
        };
        let to = match to {
            Included(index) => Included((index.clone(), At::End)),
            Excluded(index) => Excluded((index.clone(), At::Begin)),
            Unbounded => Unbounded,
        };
        self.found.range((from, to)).filter_map(|((_, at), row)| match at {
            At::Key(key) => Some((key, &**row)),
            At::Begin | At::End => None,
        })
    }
}

impl<K: Clone + Ord, V: Row> FromIterator<(K, V)> for Table<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(rows: I) -> Self {
        let mut table = Self::default();
        for (key, row) in rows {
            table.insert(key, row);
        }
        table
    }
}

/// Only the rows.
impl<K: Clone + Ord + Serialize, V: Row> Serialize for Table<K, V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.iter())
    }
}

impl<'de, K: Clone + Ord + Deserialize<'de>, V: Row> Deserialize<'de> for Table<K, V> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(BTreeMap::<K, V>::deserialize(from)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use net_proto::entropy::Entropy;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Word(String);

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    enum By {
        Letter(char),
        Len(usize),
    }

    impl Row for Word {
        type Index = By;

        fn indexes(&self) -> Vec<By> {
            self.0.chars().map(By::Letter).chain([By::Len(self.0.len())]).collect()
        }
    }

    /// Whatever is done with it, it answers as a look at every row would.
    #[test]
    fn a_table_answers_as_a_scan_does() {
        let mut entropy = Entropy::new(&[1; 32], "table");
        let (mut table, mut rows) = (Table::<u8, Word>::default(), BTreeMap::<u8, Word>::new());
        for _ in 0..5_000 {
            let mut random = [0; 8];
            entropy.fill(&mut random);
            let [what, key, len, letters @ ..] = random;
            let key = key % 20;
            let word: String =
                letters.iter().take((len % 6).into()).map(|n| char::from(b'a' + n % 4)).collect();
            match what % 4 {
                0 => assert_eq!(table.remove(&key), rows.remove(&key)),
                1 => {
                    let changed = table.change(&key, |row: &mut Word| row.0.push_str(&word));
                    assert_eq!(changed, rows.get_mut(&key).map(|row: &mut Word| row.0.push_str(&word)));
                }
                _ => assert_eq!(table.insert(key, Word(word.clone())), rows.insert(key, Word(word))),
            }
            assert!(table.iter().eq(&rows));
            assert_eq!((table.len(), table.is_empty()), (rows.len(), rows.is_empty()));
            for letter in ['a', 'b', 'c', 'd'] {
                let found = table.find(&By::Letter(letter));
                assert!(found.eq(rows.iter().filter(|(_, row)| row.0.contains(letter))));
            }
            let mut by_len: Vec<_> = rows.iter().collect();
            by_len.sort_by_key(|(key, row)| (row.0.len(), **key));
            assert!(table.range(By::Len(0)..).eq(by_len.iter().copied()));
            assert!(table.range(By::Len(0)..).rev().eq(by_len.iter().copied().rev()));
            let some = by_len.into_iter().filter(|(_, row)| (3..7).contains(&row.0.len()));
            assert!(table.range(By::Len(3)..By::Len(7)).eq(some));
        }
    }

    #[test]
    fn a_table_is_written_as_its_rows() {
        let rows = BTreeMap::from([(1u8, Word("one".into())), (2, Word("two".into()))]);
        let table: Table<u8, Word> = rows.clone().into_iter().collect();
        let text = serde_json::to_string(&table).unwrap();
        assert_eq!(text, serde_json::to_string(&rows).unwrap());
        let again: Table<u8, Word> = serde_json::from_str(&text).unwrap();
        assert!(again.find(&By::Letter('w')).eq(rows.iter().skip(1)));
    }
}
