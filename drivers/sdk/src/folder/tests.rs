//! What one end writes down against what the other end makes of it, without a network.

use net_proto::codec::Wire;
use net_proto::exchange::List;

use super::block::{Block, Target};
use super::compare::{Compare, Needed, Plan};
use super::pack::Packs;
use super::records::{Start, files_of};
use super::write::How;
use super::*;

/// An empty folder, and `from` in it.
fn fresh(name: &str) -> (PathBuf, PathBuf) {
    let dir = fs::canonicalize(std::env::temp_dir()).unwrap();
    let dir = dir.join(format!("net-sdk-{name}-{}", std::process::id()));
    _ = fs::remove_dir_all(&dir);
    let from = dir.join("from");
    fs::create_dir_all(&from).unwrap();
    (dir, from)
}

fn bytes(len: u32, other: u8) -> Vec<u8> {
    (0..len).map(|at| (at ^ (at >> 7) ^ (at >> 15)) as u8 ^ other).collect()
}

fn shared(from: PathBuf) -> (Contents, Store) {
    let roots = BTreeMap::from([("from".to_string(), from)]);
    let scanned = scan::scan(&roots, Box::new(|_| false), Box::new(|_| ()), false).unwrap();
    let Packs { catalogue, lists, blobs } = scanned.packs;
    assert!(blobs.len() > 2, "{} blobs", blobs.len());
    (scanned.contents, Store::new(SystemTime::now(), roots, catalogue, lists, blobs, None))
}

/// Files of all kinds, some of which lie in several blobs. Those of tests have 1 MiB.
fn planted(name: &str) -> (PathBuf, Store) {
    let (dir, from) = fresh(name);
    fs::create_dir(from.join("sub")).unwrap();
    let lens = [0, 10, 70_000, 3_000_000, 65_535, 65_536, 1, 300_000, 5, 1 << 20, 0, 2_100_000, 60_000];
    for (n, len) in lens.into_iter().enumerate() {
        let name = format!("{}{n}", if n % 3 == 0 { "sub/" } else { "" });
        fs::write(from.join(name), bytes(len, n as u8)).unwrap();
    }
    let (contents, store) = shared(from);
    assert_eq!(contents.bytes, u64::from(lens.iter().sum::<u32>()));
    (dir, store)
}

/// Fetches a folder of whose blobs all are needed.
fn fetch(store: &Store, root: &Path, change: impl FnOnce(&mut Plan)) {
    let how = How { root: root.into(), keeps: false, looks: false };
    let mut compare = Compare::of(store.catalogue.clone(), how.clone()).unwrap();
    while compare.step(&mut Vec::new()).unwrap() {}
    let mut plan = compare.finish();
    change(&mut plan);
    let (target, blobs) = Target::of(store.catalogue.clone(), how, plan);
    let target = Arc::new(target);
    for (number, blob) in blobs.into_iter().enumerate() {
        let (mut block, list) = (Block::of(target.clone(), blob), store.read(number, 0, 0, 1 << 20).unwrap());
        let skip = block.take(vec![(0, list)]).unwrap().skip.unwrap();
        for item in (1..=skip.count()).filter(|item| !skip.has(*item)) {
            block.take(vec![(item, store.read(number, item, 0, 1 << 20).unwrap())]).unwrap();
        }
    }
}

#[test]
fn of_a_file_too_large_to_be_known_only_what_changed_is_sent() {
    let (dir, from) = fresh("in-place");
    let (root, mut content) = (dir.join("to"), vec![0; 6_000_000]);
    let mut state = 1u32;
    content.fill_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    });
    fs::create_dir_all(root.join("from")).unwrap();
    fs::write(root.join("from/image"), &content).unwrap();
    content[3_000_000] ^= 1;
    fs::write(from.join("image"), &content).unwrap();
    let (_, store) = shared(from);
    fetch(&store, &root, |plan| {
        let other = Arc::from(Path::new("other"));
        plan.known = known::Known::default();
        for n in 0..known::MOST {
            let hash = std::array::from_fn(|at| n.to_le_bytes()[at % 4]);
            plan.known.add(hash, 1 << 20, &other, 0, true);
        }
    });
    assert!(store.given() <= 1 << 20, "{} bytes", store.given());
    assert!(fs::read(root.join("from/image")).unwrap() == content);
    fs::remove_dir_all(&dir).unwrap();
}

/// What is on its way to one file is not fetched for another one, too, though it has no name yet.
#[test]
fn equal_files_are_sent_once_whichever_blobs_they_lie_in() {
    let (dir, from) = fresh("equal");
    let (root, content) = (dir.join("to"), bytes(3_000_000, 0));
    fs::create_dir(&root).unwrap();
    for name in ["one", "two"] {
        fs::write(from.join(name), &content).unwrap();
    }
    let (_, store) = shared(from);
    fetch(&store, &root, |_| {});
    assert!(store.given() <= 3_000_000, "{} bytes", store.given());
    for name in ["one", "two"] {
        assert!(fs::read(root.join("from").join(name)).unwrap() == content, "{name} is not the same");
    }
    assert_eq!(fs::read_dir(root.join("from")).unwrap().count(), 2, "something is left over");
    fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn every_chunk_is_where_the_catalogue_says() {
    let (dir, store) = planted("chunks");
    for (number, blob) in store.blobs.iter().enumerate() {
        let list = List::decode_exact(&store.read(number, 0, 0, 1 << 20).unwrap()).unwrap();
        assert_eq!((list.id(), list.size(), list.count()), (blob.id, blob.size, blob.count));
        for item in 1..=list.count() {
            let chunk = store.read(number, item, 0, 1 << 20).unwrap();
            assert!(list.is(item, &chunk), "chunk {item} of blob {number}");
            assert_eq!(store.read(number, item, 1, 3).unwrap(), chunk.slice(1..chunk.len().min(4)));
        }
    }
    fs::remove_dir_all(&dir).unwrap();
}

#[test]
fn who_compares_finds_the_same_files_in_each_blob() {
    let (dir, store) = planted("compared");
    let root = dir.join("to");
    fs::create_dir(&root).unwrap();
    let how = How { root, keeps: false, looks: false };
    let (mut compare, mut events) = (Compare::of(store.catalogue.clone(), how).unwrap(), Vec::new());
    while compare.step(&mut events).unwrap() {}
    let plan = compare.finish();
    // The folders, and the files without content.
    assert_eq!((events.len(), plan.here, plan.blobs.len()), (4, 0, store.blobs.len()));
    let files = |start: Start, size| {
        let mut files = Vec::new();
        files_of(&store.catalogue, start, size, |entry, _, bytes, at| {
            if !bytes.is_empty() {
                files.push((entry.path, bytes, at));
            }
        })
        .unwrap();
        files
    };
    let mut all = Vec::new();
    files_of(&store.catalogue, store.blobs[0].start, plan.bytes, |entry, _, _, _| all.push(entry.path))
        .unwrap();
    for (Needed { id, size, start, first }, packed) in plan.blobs.iter().zip(&store.blobs) {
        assert_eq!((id, size), (&packed.id, &packed.size));
        assert_eq!(files(*start, *size), files(packed.start, packed.size));
        assert_eq!(files(*start, *size)[0].0, all[*first as usize]);
    }
    fs::remove_dir_all(&dir).unwrap();
}
