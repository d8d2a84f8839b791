//! The warnings and errors that the nodes of a test log.

/// Those that are logged during some work, and have these words.
pub fn with(words: &str, work: impl FnOnce()) -> Vec<String> {
    net_sim::journal::during(work).into_iter().filter(|line| line.contains(words)).collect()
}
