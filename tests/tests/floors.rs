//! The floors of `proto`: reads the imports and fails on any arrow that points up or sideways.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use net_tests::source::{crate_paths, crate_sources, is_ident, is_path_sep, is_punct, rust_files, visit};
use proc_macro2::TokenTree;

/// The folders of `proto/src`, from the ground up. A module imports only modules of lower floors, or a neighbour by an
/// edge of [`NEIGHBOURS`]. A folder that is no floor fails the test.
const FLOORS: &[&str] = &["ground", "transport", "trust", "lane", "mesh", "call", "data", "compute", "node"];

/// Corners of two modules that all of their floor may see: plain values that know only the ground.
const HANDLES: &[&str] =
    &["session::aead", "session::Peer", "path::Path", "path::Remote", "path::Way", "path::Ecn"];

/// Macros for users stand in the crate's root, wherever they are written.
const MACROS: &[&str] = &["pred"];

/// Edges inside a floor. Each exists, and together they have no cycle.
const NEIGHBOURS: &[(&str, &str)] = &[
    ("authority", "statement"),
    ("clerk", "rpc"),
    ("servers", "rpc"),
    ("handover", "daemon"),
    ("placement", "handover"),
    ("standby", "daemon"),
    ("standby", "handover"),
    ("identity", "codec"),
    // Events are kept and sent in the runs of which logs are made.
    ("bus", "log"),
    ("bus", "event"),
    ("log", "event"),
    ("replica", "event"),
    // Snapshots of folds are blobs.
    ("replica", "exchange"),
    ("replica", "log"),
    ("timers", "time"),
    ("recovery", "congestion"),
    ("session", "congestion"),
    ("session", "handshake"),
    ("session", "path"),
    ("session", "recovery"),
    ("session", "stream"),
];

/// Crates whose modules import each other in one direction only.
const ACYCLIC: &[&str] =
    &["sim", "drivers/shell", "drivers/sdk", "drivers/cli", "drivers/redis", "drivers/nats"];

/// Longest source file, in lines.
const MAX_LINES: usize = 1_000;

/// Folders with sources of ours.
const FOLDERS: &[&str] = &["proto", "drivers", "sim", "tests", "fuzz"];

/// Files that may re-export everything of a module.
const GLOBS: &[&str] = &[];

/// The modules and the floor on which each stands: a folder is one module if the crate's root shows it as such, else
/// each module in it counts by itself.
struct House {
    floors: BTreeMap<String, usize>,
}

impl House {
    fn read(root: &Path) -> Self {
        let lib = std::fs::read_to_string(root.join("proto/src/lib.rs")).expect("the crate's root");
        let mut floors = BTreeMap::new();
        for entry in std::fs::read_dir(root.join("proto/src")).expect("a readable folder") {
            let folder = entry.expect("a readable folder").path();
            let name = stem(&folder);
            if name == "lib" {
                continue;
            }
            let floor = FLOORS.iter().position(|f| *f == name);
            let floor = floor.unwrap_or_else(|| panic!("{} is no floor; add it to FLOORS", folder.display()));
            if lib.contains(&format!("\npub mod {name};")) {
                floors.insert(name, floor);
                continue;
            }
            for module in std::fs::read_dir(&folder).expect("a floor is a folder") {
                let module = stem(&module.expect("a readable folder").path());
                if module != "mod" {
                    assert!(
                        floors.insert(module.clone(), floor).unwrap_or(floor) == floor,
                        "two are named {module}"
                    );
                }
            }
        }
        Self { floors }
    }

    /// The module, or the corner of one, that a path below the crate's root names. None for the root and for the
    /// opening pages of floors.
    fn module(&self, path: &[String]) -> Option<String> {
        let inner =
            path.first().is_some_and(|p| FLOORS.contains(&p.as_str()) && !self.floors.contains_key(p));
        let path = &path[usize::from(inner)..];
        let two = path.get(..2).map(|p| p.join("::")).filter(|two| HANDLES.contains(&two.as_str()));
        two.or_else(|| path.first().cloned())
    }

    fn floor(&self, module: &str, place: &str) -> usize {
        let owner = module.split("::").next().unwrap_or_default();
        *self.floors.get(owner).unwrap_or_else(|| panic!("{place}: `{module}` stands on no floor"))
    }
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Every edge of `proto` with a place where it stands.
fn edges(house: &House, root: &Path) -> BTreeMap<(String, String), String> {
    let mut edges = BTreeMap::new();
    for source in crate_sources(root, &root.join("proto/src")) {
        let Some(from) = house.module(&source.module) else { continue };
        for (path, line) in crate_paths(&source.module, &source.tokens) {
            let in_root = |to: &String| to.starts_with(char::is_uppercase) || MACROS.contains(&to.as_str());
            let Some(to) = house.module(&path).filter(|to| !in_root(to)) else { continue };
            if from != to {
                edges.entry((from.clone(), to)).or_insert_with(|| format!("{}:{line}", source.path));
            }
        }
    }
    edges
}

#[test]
fn imports_point_down() {
    let root = net_tests::root();
    let house = House::read(&root);
    let edges = edges(&house, &root);
    assert!(edges.len() > 5, "the reader found almost nothing: {edges:?}");
    let mut wrong = Vec::new();
    for ((from, to), place) in &edges {
        let [above, below] = [from, to].map(|module| house.floor(module, place));
        // A module owns its handles; on their own floor they count as lower.
        let own = to.split_once("::").is_some_and(|(owner, _)| owner == from);
        let neighbour = NEIGHBOURS.contains(&(from.as_str(), to.as_str()));
        let handle = HANDLES.contains(&to.as_str()) && !HANDLES.contains(&from.as_str());
        if !(below < above || below == above && (own || neighbour || handle)) {
            wrong.push(format!("{place}: {from} -> {to}"));
        }
    }
    assert!(wrong.is_empty(), "arrows that are not allowed:\n{}", wrong.join("\n"));
    for (from, to) in NEIGHBOURS {
        let edge = (from.to_string(), to.to_string());
        assert!(edges.contains_key(&edge), "{from} -> {to} exists no more: strike it out");
    }
}

/// Whoever opens a floor reads first what lives there and what may not.
#[test]
fn each_floor_has_an_opening_page() {
    let root = net_tests::root();
    for floor in FLOORS {
        let page =
            std::fs::read_to_string(root.join("proto/src").join(floor).join("mod.rs")).expect("a mod.rs");
        let text: String = page.lines().map_while(|line| line.strip_prefix("//!")).collect();
        assert!(text.contains("not belong here"), "{floor}: say what lives there, and what may not");
    }
}

/// Edges that are part of a circle, or lead to one.
fn circles<T: Ord + Clone>(edges: impl IntoIterator<Item = (T, T)>) -> BTreeSet<(T, T)> {
    let mut left: BTreeSet<(T, T)> = edges.into_iter().collect();
    loop {
        // An edge whose target has no edge of its own cannot be part of one.
        let from: BTreeSet<T> = left.iter().map(|edge| edge.0.clone()).collect();
        let before = left.len();
        left.retain(|edge| from.contains(&edge.1));
        if left.len() == before {
            return left;
        }
    }
}

#[test]
fn neighbours_have_no_cycle() {
    let left = circles(NEIGHBOURS.iter().copied());
    assert!(left.is_empty(), "a cycle: {left:?}");
    assert_eq!(circles([(1, 2), (2, 3), (3, 2), (3, 4)]).len(), 3);
}

/// In the other crates any module may import any other, but no two each other, over however many steps.
#[test]
fn other_crates_have_no_circles() {
    let root = net_tests::root();
    for folder in ACYCLIC {
        let mut edges = BTreeMap::new();
        for source in crate_sources(&root, &root.join(folder).join("src")) {
            let Some(from) = source.module.first() else { continue };
            for (path, line) in crate_paths(&source.module, &source.tokens) {
                let to = path.first().filter(|to| !to.starts_with(char::is_uppercase) && *to != from);
                if let Some(to) = to {
                    edges
                        .entry((from.clone(), to.clone()))
                        .or_insert_with(|| format!("{}:{line}", source.path));
                }
            }
        }
        assert!(edges.len() > 5, "the reader found almost nothing: {edges:?}");
        let left = circles(edges.keys().cloned());
        let told: Vec<_> =
            left.iter().map(|edge| format!("{}: {} -> {}", edges[edge], edge.0, edge.1)).collect();
        assert!(told.is_empty(), "modules of {folder} import each other:\n{}", told.join("\n"));
    }
}

#[test]
fn no_file_grows_past_its_subject() {
    let root = net_tests::root();
    let mut long = Vec::new();
    for file in FOLDERS.iter().flat_map(|folder| rust_files(&root.join(folder))) {
        let lines = std::fs::read_to_string(&file).expect("a readable source").lines().count();
        if lines > MAX_LINES {
            long.push(format!("{}: {lines} lines", file.display()));
        }
    }
    assert!(long.is_empty(), "split these:\n{}", long.join("\n"));
}

#[test]
fn public_names_are_listed_one_by_one() {
    let root = net_tests::root();
    let mut wrong = Vec::new();
    for folder in ["proto", "drivers", "sim"] {
        for file in rust_files(&root.join(folder)) {
            let path = file.strip_prefix(&root).expect("below the root").to_string_lossy().replace('\\', "/");
            if GLOBS.contains(&path.as_str()) {
                continue;
            }
            let text = std::fs::read_to_string(&file).expect("a readable source");
            let tokens: Vec<TokenTree> =
                text.parse::<proc_macro2::TokenStream>().expect("Rust").into_iter().collect();
            visit(&tokens, &mut |run| {
                let [public, item, rest @ ..] = run else { return };
                if !is_ident(public, "pub") || !is_ident(item, "use") {
                    return;
                }
                let end = rest.iter().position(|t| is_punct(t, ';')).unwrap_or(rest.len());
                let glob = (0..end).any(|i| {
                    is_path_sep(&rest[i..end]) && matches!(rest.get(i + 2), Some(t) if is_punct(t, '*'))
                });
                if glob {
                    wrong.push(format!("{path}:{}", public.span().start().line));
                }
            });
        }
    }
    assert!(wrong.is_empty(), "`pub use …::*` hides what is public:\n{}", wrong.join("\n"));
}
