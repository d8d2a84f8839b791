//! What is not sent: patterns as in `.gitignore`, from the command line and from such files.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use net_sdk::folder::Candidate;

use crate::failure::{Failure, Result};

/// The files that name what is to be ignored in their folder and below. The last one decides.
const FILES: [&str; 2] = [".gitignore", ".ignore"];

/// Decides in the order in which a folder is walked.
pub struct Rules {
    given: Gitignore,
    /// Whether files in folders count, too.
    reads: bool,
    /// Those of the folders on the way, the innermost last.
    found: Vec<(PathBuf, Gitignore)>,
    /// If these alone are to be sent: their paths.
    only: Option<BTreeSet<String>>,
}

impl Rules {
    pub fn new(patterns: &[String], reads: bool) -> Result<Self> {
        // Paths begin with what is sent, so `/` at the beginning of a pattern stands for where that is put.
        let mut given = GitignoreBuilder::new("");
        for pattern in patterns {
            given.add_line(None, pattern).map_err(Failure::usage)?;
        }
        let given = given.build().map_err(Failure::usage)?;
        Ok(Self { given, reads, found: Vec::new(), only: None })
    }

    /// Leaves out all but these, and the folders on the way to them.
    pub fn only(mut self, paths: BTreeSet<String>) -> Self {
        self.only = Some(paths);
        self
    }

    pub fn leave_out(&mut self, found: &Candidate<'_>) -> bool {
        if self.only.as_ref().is_some_and(|only| !leads_to(only, found)) {
            return true;
        }
        self.found.retain(|(folder, _)| found.source.starts_with(folder));
        let inner = self.found.iter().rev().map(|(_, rules)| rules.matched(found.source, found.is_folder));
        // As in git, the command line comes first.
        let given = self.given.matched(found.path, found.is_folder);
        let decided = [given].into_iter().chain(inner).find(|it| !it.is_none());
        let is_out = decided.is_some_and(|decided| decided.is_ignore());
        if self.reads && found.is_folder && !is_out {
            let mut rules = GitignoreBuilder::new(found.source);
            // What is wrong in such a file is as if it were not there.
            FILES.iter().for_each(|name| _ = rules.add(found.source.join(name)));
            if let Ok(rules) = rules.build() {
                self.found.push((found.source.into(), rules));
            }
        }
        is_out
    }
}

fn leads_to(only: &BTreeSet<String>, found: &Candidate<'_>) -> bool {
    let below = format!("{}/", found.path);
    let inside = only.range(below.clone()..).next();
    only.contains(found.path) || found.is_folder && inside.is_some_and(|path| path.starts_with(&below))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Whether these are left out, asked in the order of a walk; folders end with `/`.
    fn left_out(rules: &mut Rules, root: &Path, paths: &[&str]) -> Vec<bool> {
        let ask = |path: &&str| {
            let (name, is_folder) = (path.trim_end_matches('/'), path.ends_with('/'));
            rules.leave_out(&Candidate { path: name, source: &root.join(name), is_folder })
        };
        paths.iter().map(ask).collect()
    }

    #[test]
    fn patterns_are_those_of_gitignore() {
        let patterns = ["*.tmp", "target/", "/photos/raw", "!keep.tmp"].map(String::from);
        let mut rules = Rules::new(&patterns, false).unwrap();
        let paths = [
            "photos/",
            "photos/a.tmp",
            "photos/keep.tmp",
            "photos/raw/",
            "photos/target",
            "x/raw/",
            "x/target/",
        ];
        let out = left_out(&mut rules, Path::new("/home"), &paths);
        assert_eq!(out, [false, true, false, true, false, false, true]);
        assert!(Rules::new(&["a{b".into()], false).is_err());
    }

    #[test]
    fn files_in_folders_count_below_them_if_they_are_to() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::fs::write(dir.path().join("a/.gitignore"), "*.o\n").unwrap();
        std::fs::write(dir.path().join("a/b/.ignore"), "!x.o\n").unwrap();
        let paths = ["a/", "a/b/", "a/b/x.o", "a/b/y.o", "a/x.o", "c/", "c/x.o"];
        let mut rules = Rules::new(&[], true).unwrap();
        let out = left_out(&mut rules, dir.path(), &paths);
        assert_eq!(out, [false, false, false, true, true, false, false]);
        let mut rules = Rules::new(&[], false).unwrap();
        assert_eq!(left_out(&mut rules, dir.path(), &paths), [false; 7]);
        // No such file brings back what the command line leaves out.
        let mut rules = Rules::new(&["x.o".into()], true).unwrap();
        assert_eq!(left_out(&mut rules, dir.path(), &paths[..3]), [false, false, true]);
    }

    #[test]
    fn some_alone_can_be_sent() {
        let only = BTreeSet::from(["a/b/c".to_string(), "a.txt".into()]);
        let mut rules = Rules::new(&[], false).unwrap().only(only);
        let paths = ["a/", "a/b/", "a/b/c", "a/b/d", "a/x/", "a.txt", "b/"];
        let out = left_out(&mut rules, Path::new("/home"), &paths);
        assert_eq!(out, [false, false, false, true, true, false, true]);
    }
}
