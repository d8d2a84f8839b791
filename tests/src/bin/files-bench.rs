//! The rows of `net send`, as a table; `docs/BENCHMARKS.md` has them.
//!
//! ```sh
//! cargo build --release --bin net
//! cargo run --release -p net-tests --bin files-bench -- [ROW...] [--pairs N] [--net FILE] [--json FILE]
//! ```
//!
//! Rows: `large small many changed`; all of them without any. `--large MB`, `--small FILES`, `--many FILES` and `--changed MB` set
//! their sizes. `--json` appends a line for each row to a file.

use std::fs::File;
use std::io::Write;

use net_tests::figures::files::{How, WORKS, run, table};

fn main() {
    let net = std::env::current_exe().expect("this program").with_file_name("net");
    let mut how = How { net, pairs: 7, large: 2_000, small: 5_000, many: 100_000, changed: 1_000 };
    let (mut words, mut rows, mut file) = (std::env::args().skip(1), Vec::new(), None);
    while let Some(word) = words.next() {
        let mut value = || words.next().unwrap_or_else(|| panic!("{word} needs a value"));
        match word.as_str() {
            "--pairs" => how.pairs = value().parse().expect("a number"),
            "--large" => how.large = value().parse().expect("a number"),
            "--small" => how.small = value().parse().expect("a number"),
            "--many" => how.many = value().parse().expect("a number"),
            "--changed" => how.changed = value().parse().expect("a number"),
            "--net" => how.net = value().into(),
            "--json" => file = Some(File::options().create(true).append(true).open(value()).expect("a file")),
            name => rows.push(
                WORKS.into_iter().find(|work| *work == name).unwrap_or_else(|| panic!("no row {name}")),
            ),
        }
    }
    assert!(how.net.exists(), "{} is missing: cargo build --release --bin net", how.net.display());
    if rows.is_empty() {
        rows = WORKS.into();
    }
    let mut all = String::new();
    for name in rows {
        eprintln!("measuring {name}");
        let lines: String = run(name, &how).iter().map(|row| format!("{row}\n")).collect();
        if let Some(file) = &mut file {
            file.write_all(lines.as_bytes()).expect("the file takes it");
        }
        all += &lines;
    }
    print!("{}", table(&all));
}
