//! Nothing is logged while a lock is held. A subscriber is the application's code: it may wait for the disk that the line is about, or call us.
//!
//! This goes by names, and follows calls only within a file.

use std::collections::BTreeSet;

use net_tests::source::{crate_sources, is_ident, is_path_sep, is_punct, visit};
use proc_macro2::{Delimiter, TokenTree};

fn inside(token: &TokenTree) -> Vec<TokenTree> {
    if let TokenTree::Group(group) = token { group.stream().into_iter().collect() } else { Vec::new() }
}

fn is_group(token: &TokenTree, delimiter: Delimiter) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == delimiter)
}

/// The name of the function that is called here, unless that is a method of something else than `self`.
fn called(run: &[TokenTree]) -> Option<String> {
    match run {
        [this, dot, name, arguments, ..] if is_ident(this, "self") && is_punct(dot, '.') => {
            is_group(arguments, Delimiter::Parenthesis).then(|| name.to_string())
        }
        [before, name, arguments, ..] if !is_punct(before, '.') && !is_punct(before, ':') => {
            is_group(arguments, Delimiter::Parenthesis).then(|| name.to_string())
        }
        _ => None,
    }
}

fn is_line(run: &[TokenTree]) -> bool {
    let is_level =
        |it: &TokenTree| ["error", "warn", "info", "debug"].iter().any(|level| is_ident(it, level));
    is_ident(&run[0], "tracing") && is_path_sep(&run[1..]) && run.get(3).is_some_and(is_level)
}

/// The functions that are so by their tokens, from the `first` word to the end of the body.
fn functions(tokens: &[TokenTree], first: &str, is_so: fn(&[TokenTree]) -> bool) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    visit(tokens, &mut |run| {
        let mut items = run.split_inclusive(|it| is_group(it, Delimiter::Brace) || is_punct(it, ';'));
        if is_ident(&run[0], first)
            && let Some(item) = items.next().filter(|item| is_so(item))
        {
            names.extend(item.iter().skip_while(|it| !is_ident(it, "fn")).nth(1).map(ToString::to_string));
        }
    });
    names
}

fn gives_guard(function: &[TokenTree]) -> bool {
    function.windows(2).any(|pair| is_punct(&pair[0], '>') && is_ident(&pair[1], "MutexGuard"))
}

/// One that makes a future does so later.
fn logs(function: &[TokenTree]) -> bool {
    let (mut has_line, mut is_async) = (false, false);
    visit(function, &mut |run| {
        has_line |= is_line(run);
        is_async |= is_ident(&run[0], "async");
    });
    has_line && !is_async
}

struct Rule {
    /// Functions that give a guard, and those that log.
    locks: BTreeSet<String>,
    logs: BTreeSet<String>,
    guards: usize,
    /// Where that is done under a lock.
    lines: BTreeSet<usize>,
}

impl Rule {
    /// Other files have these `locks`.
    fn check(tokens: &[TokenTree], mut locks: BTreeSet<String>) -> Self {
        locks.extend(functions(tokens, "fn", gives_guard).into_iter().chain(["lock".into()]));
        let mut rule = Self { locks, logs: functions(tokens, "fn", logs), guards: 0, lines: BTreeSet::new() };
        rule.block(tokens, Vec::new());
        rule
    }

    /// The name of the guard, if this statement binds one.
    fn guard(&self, statement: &[TokenTree]) -> Option<String> {
        let name = statement.iter().skip(1).find(|it| !is_ident(it, "mut"))?;
        let call = match statement {
            [call @ .., _, unwrap, _] if is_ident(unwrap, "unwrap_or_else") => call,
            call => call,
        };
        let [.., function, arguments] = call else { return None };
        let is_guard =
            self.locks.contains(&function.to_string()) && is_group(arguments, Delimiter::Parenthesis);
        (is_guard && is_ident(&statement[0], "let")).then(|| name.to_string())
    }

    fn block(&mut self, tokens: &[TokenTree], mut held: Vec<String>) {
        let mut statement = 0;
        for (at, token) in tokens.iter().enumerate() {
            let run = &tokens[at..];
            if is_ident(token, "let") {
                statement = at;
            } else if is_punct(token, ';') {
                let guard = self.guard(&tokens[std::mem::replace(&mut statement, at)..at]);
                self.guards += usize::from(guard.is_some());
                held.extend(guard);
            } else if is_ident(token, "drop") {
                let dropped = run.get(1).map(inside).unwrap_or_default();
                held.retain(|guard| !dropped.iter().any(|it| is_ident(it, guard)));
            } else if let TokenTree::Group(_) = token {
                // A task that is spawned here runs later.
                let is_task = tokens[..at].iter().rev().take(2).any(|it| is_ident(it, "async"));
                self.block(&inside(token), if is_task { Vec::new() } else { held.clone() });
            }
            if !held.is_empty() && (is_line(run) || called(run).is_some_and(|name| self.logs.contains(&name)))
            {
                self.lines.insert(run[1].span().start().line);
            }
        }
    }
}

#[test]
fn drivers_log_nothing_under_a_lock() {
    let (root, mut wrong, mut guards) = (net_tests::root(), Vec::new(), 0);
    for name in ["shell", "tokio", "smol", "redis", "nats", "sdk"] {
        let sources = crate_sources(&root, &root.join(format!("drivers/{name}/src")));
        let locks =
            BTreeSet::from_iter(sources.iter().flat_map(|it| functions(&it.tokens, "pub", gives_guard)));
        for source in &sources {
            let rule = Rule::check(&source.tokens, locks.clone());
            wrong.extend(
                rule.lines
                    .iter()
                    .map(|line| format!("{}:{line}: log when the guard is dropped", source.path)),
            );
            guards += rule.guards;
        }
    }
    assert!(guards > 100, "the reader found only {guards} guards");
    super::report(&wrong);
}

#[test]
fn a_line_is_found_only_while_its_guard_lives() {
    let source = "
        fn say() { tracing::warn!(); }
        fn one(&self) {
            { let state = lock(&self.state); }
            let count = lock(&self.state).count();
            tracing::warn!();
            let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
            if a { drop(state); return tracing::warn!(); }
            if b { tracing::warn!(); }
            self.say();
            drop(state);
            say();
        }";
    let tokens = Vec::from_iter(source.parse::<proc_macro2::TokenStream>().expect("these are tokens"));
    assert_eq!(Rule::check(&tokens, BTreeSet::new()).lines, [9, 10].into());
}
