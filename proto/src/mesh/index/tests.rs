//! Where bugs are planted, one test at the end calls the others: which bug it is is a setting of the process.
#![cfg_attr(feature = "planted", allow(dead_code))]

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::*;
use crate::codec::DecodeError;
use crate::entropy::Entropy;
use crate::pred;
use crate::vectors::{check, hex};

const ME: EntityId = EntityId([1; 32]);
const MS: Duration = Duration::from_millis(1);

fn node(n: u64) -> EntityId {
    EntityId([n as u8 + 1; 32])
}

/// Earlier ones first.
const VERSIONS: [&str; 6] = ["2.0-rc1", "2.0", "2.0.1", "2.4", "2.10", "10"];
const TAGS: [(&str, &str); 5] = [
    ("gpu", "gpu"),
    ("busy", "busy"),
    ("model(\"m\")", "model:m"),
    ("\"a-b\"", "a-b"),
    ("bears(\"x\")", "bears:x"),
];
const NUMBERS: [(&str, &str); 2] = [("memory_gb", "memory_gb"), ("model(\"m\").context", "model.context:m")];
type Sign = (&'static str, fn(i64, i64) -> bool);
const SIGNS: [Sign; 6] = [
    ("==", |a, b| a == b),
    ("!=", |a, b| a != b),
    ("<", |a, b| a < b),
    ("<=", |a, b| a <= b),
    (">", |a, b| a > b),
    (">=", |a, b| a >= b),
];

/// What a test asks: the same as a predicate, by other means.
#[derive(Debug)]
enum Ask {
    Has(usize),
    Number(usize, usize, i64),
    Version(usize, usize),
    Not(Box<Ask>),
    Both(Box<Ask>, Box<Ask>),
    Either(Box<Ask>, Box<Ask>),
}

/// Tags are numbers here: of a version its place in the list, of a plain tag 0.
type Said = BTreeMap<&'static str, i64>;

impl Ask {
    fn any(entropy: &mut Entropy, depth: u64) -> Self {
        let mut pick = |among: usize| entropy.below(among as u64) as usize;
        match pick(if depth == 0 { 3 } else { 6 }) {
            0 => Self::Has(pick(TAGS.len())),
            1 => Self::Number(pick(NUMBERS.len()), pick(SIGNS.len()), pick(6) as i64 * 500 - 500),
            2 => Self::Version(pick(SIGNS.len()), pick(VERSIONS.len())),
            3 => Self::Not(Self::any(entropy, depth - 1).into()),
            4 => Self::Both(Self::any(entropy, depth - 1).into(), Self::any(entropy, depth - 1).into()),
            _ => Self::Either(Self::any(entropy, depth - 1).into(), Self::any(entropy, depth - 1).into()),
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Has(tag) => TAGS[*tag].0.into(),
            Self::Number(key, sign, n) => {
                format!("{} {} {}", NUMBERS[*key].0, SIGNS[*sign].0, Number::from_thousandths(*n))
            }
            Self::Version(sign, version) => format!("cuda {} \"{}\"", SIGNS[*sign].0, VERSIONS[*version]),
            Self::Not(one) => format!("!({})", one.text()),
            Self::Both(one, two) => format!("({}) && ({})", one.text(), two.text()),
            Self::Either(one, two) => format!("({}) || ({})", one.text(), two.text()),
        }
    }

    fn fits(&self, said: &Said) -> bool {
        // Who says nothing differs.
        let compare =
            |key, sign: usize, n| said.get(key).map_or(SIGNS[sign].0 == "!=", |m| SIGNS[sign].1(*m, n));
        match self {
            Self::Has(tag) => said.contains_key(TAGS[*tag].1),
            Self::Number(key, sign, n) => compare(NUMBERS[*key].1, *sign, *n),
            Self::Version(sign, version) => compare("cuda", *sign, *version as i64),
            Self::Not(one) => !one.fits(said),
            Self::Both(one, two) => one.fits(said) && two.fits(said),
            Self::Either(one, two) => one.fits(said) || two.fits(said),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Truth {
    /// Of each part: for all, and for those who bear `x`.
    parts: BTreeMap<u8, [Said; 2]>,
    bears: bool,
    reached: bool,
}

impl Truth {
    fn said(&self, sees: bool) -> Said {
        let mut all = Said::new();
        for part in self.parts.values() {
            let few = part[1].iter().filter(|_| sees);
            few.chain(&part[0]).for_each(|(key, value)| _ = all.entry(*key).or_insert(*value));
        }
        if self.bears {
            all.insert("bears:x", 0);
        }
        all
    }
}

fn any_said(entropy: &mut Entropy) -> (Said, Capabilities) {
    let (mut said, mut all) = (Said::new(), caps());
    for _ in 0..entropy.below(4) {
        let pick = |among: usize, entropy: &mut Entropy| entropy.below(among as u64) as usize;
        match entropy.below(3) {
            0 => {
                let tag = TAGS[pick(TAGS.len() - 1, entropy)].1;
                said.insert(tag, 0);
                all = all.tag(tag);
            }
            1 => {
                let (key, n) = (NUMBERS[pick(NUMBERS.len(), entropy)].1, entropy.below(6) as i64 * 500 - 500);
                said.insert(key, n);
                all = all.number(key, Number::from_thousandths(n));
            }
            _ => {
                let version = pick(VERSIONS.len(), entropy);
                said.insert("cuda", version as i64);
                all = all.text("cuda", VERSIONS[version]);
            }
        }
    }
    (said, all)
}

/// A mesh in which everything changes, asked after each change.
fn history(seed: u64) {
    let mut entropy = Entropy::new(&[3; 32], &format!("index {seed}"));
    let (mut index, mut models) =
        (Index::new(ME), BTreeMap::from([(ME, Truth { reached: true, ..Truth::default() })]));
    let open = Ask::any(&mut entropy, 2);
    let (mut watch, mut told) = (Watch::new(open.text().parse().unwrap()), BTreeSet::new());
    for _ in 0..60 {
        let who = node(entropy.below(5));
        let model = models.entry(who).or_default();
        match entropy.below(6) {
            0 | 1 => {
                model.reached = who == ME || entropy.below(3) > 0;
                index.reach(&who, model.reached.then_some(MS));
            }
            2 => {
                model.bears = entropy.below(2) == 0;
                index.bears(who, model.bears.then_some("x"));
            }
            _ => {
                let (part, [all, few]) = (entropy.below(2) as u8, [(); 2].map(|()| any_said(&mut entropy)));
                let body = all.1.only_for("x", few.1).check().unwrap();
                index.says(who, &[part], &body);
                model.parts.insert(part, [all.0, few.0]);
            }
        }
        let sees = |who: &EntityId| *who == ME || models[&ME].bears;
        let fitting = |ask: &Ask| -> BTreeSet<EntityId> {
            let all = models.iter().filter(|(who, model)| model.reached && ask.fits(&model.said(sees(who))));
            all.map(|(who, _)| *who).collect()
        };
        if entropy.below(3) == 0 {
            for change in watch.poll(&index) {
                let fine = match change {
                    Change::Came(found) => told.insert(found.id),
                    Change::Changed(found) => told.contains(&found.id),
                    Change::Gone(id) => told.remove(&id),
                };
                assert!(fine, "{change:?} after {told:?}");
            }
            assert_eq!(told, fitting(&open), "watched: {}", open.text());
            assert_eq!(watch.poll(&index), [], "nothing changed");
        }
        let ask = Ask::any(&mut entropy, 3);
        let query: Predicate = ask.text().parse().unwrap();
        let found: BTreeSet<_> = index.find(&query).into_iter().map(|found| found.id).collect();
        assert_eq!(found, fitting(&ask), "{}", ask.text());
        for who in models.keys() {
            let trace = index.trace(who, &query);
            assert_eq!(trace.fits, found.contains(who), "{trace}");
        }
        let printed = query.to_string();
        let again: Predicate = printed.parse().unwrap();
        assert_eq!((again.to_string(), index.find(&again)), (printed, index.find(&query)));
    }
    // Nothing is left of those of whom nothing is known.
    for who in models.keys().filter(|who| **who != ME) {
        index.reach(who, None);
        index.bears(*who, None::<String>);
        [0, 1].iter().for_each(|part| index.says(*who, &[*part], &[]));
    }
    [0, 1].iter().for_each(|part| index.says(ME, &[*part], &[]));
    index.bears(ME, None::<String>);
    assert!(index.tags.is_empty() && index.places.len() == 1, "{index:?}");
}

#[cfg_attr(not(feature = "planted"), test)]
fn the_index_finds_what_a_scan_finds() {
    (0..200).for_each(history);
}

#[cfg_attr(not(feature = "planted"), test)]
fn tags_look_as_their_page_says() {
    let said = caps()
        .tag("gpu")
        .number("memory_gb", 80)
        .text("region", "eu")
        .only_for("acme", caps().number("price", 2.5));
    let body = said.check().unwrap();
    assert_eq!(Capabilities::decode_exact(&body), Ok(said));
    check("Tags", &[("body", hex(&body))]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn tags_are_written_in_one_way() {
    let body = |tags: &[&str]| -> Vec<u8> {
        tags.iter().flat_map(|tag| [&[tag.len() as u8], tag.as_bytes()].concat()).collect()
    };
    for tags in [&["a", "b=1"][..], &["a=0.5", "b=1.50", "c=x=y", "x\0a"], &["z", "a\0b", "b\0a"]] {
        let read = Capabilities::decode_exact(&body(tags));
        assert_eq!(read.map(|said| said.to_vec()), Ok(body(tags)), "{tags:?}");
    }
    let order = DecodeError::NotCanonical("order of tags");
    for (tags, error) in [
        (&["b", "a"][..], order),
        (&["a", "a=1"], order),
        (&["x\0a", "a"], order),
        (&[""], DecodeError::Invalid("tag")),
        (&["a="], DecodeError::Invalid("tag")),
        (&["=1"], DecodeError::Invalid("tag")),
        (&["\0a"], DecodeError::Invalid("tag")),
        (&["x\0a\0b"], DecodeError::Invalid("tag")),
        (&["bears:x"], DecodeError::Invalid("tag")),
        (&["a=\"b\""], DecodeError::Invalid("tag")),
    ] {
        assert_eq!(Capabilities::decode_exact(&body(tags)), Err(error), "{tags:?}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn what_does_not_fit_is_refused_with_the_reason() {
    let long = "x".repeat(MAX_TAG);
    let many = |n: usize, len: usize| (0..n).fold(caps(), |caps, n| caps.tag(&format!("{n:0len$}")));
    for (said, reason) in [
        (caps().tag(""), "`` is nothing: leave it out"),
        (caps().tag("region=eu"), "`region=eu` has a `=`: say it with `text` or `number`"),
        (
            caps().tag("bears:acme").tag(""),
            "`bears:acme` is what a node bears by right, and cannot be announced",
        ),
        (
            caps().text("about", "a \"b\""),
            "about: `a \"b\"` has a quote, a backslash or a control character, which nobody could ask for",
        ),
        (
            caps().number("load", 0.1234),
            "load: `0.1234` has more than three digits after the point: round it first",
        ),
        (caps().number("load", f64::NAN), "load: `NaN` is no number"),
        (
            caps().number("size", u64::MAX),
            "size: `18446744073709551615` is too large: numbers go up to 9,223,372,036,854,775",
        ),
        (caps().text("a", &long), "the tag `a` has 258 bytes, and at most 256 are allowed"),
        (many(1025, 1), "this node would have 1025 tags, and others see 1024 of one node"),
        (
            many(1000, 9),
            "an announcement has at most 4096 bytes, and this one has 10000: say less, or leave long texts to a service that others ask",
        ),
        (
            caps().only_for("a", caps().only_for("b", caps().tag("c"))),
            "`b` stands within what is kept to another name: a tag is kept to one",
        ),
        (caps().only_for("a", caps().tag("=")), "`=` has a `=`: say it with `text` or `number`"),
    ] {
        assert_eq!(said.check().map_err(|error| error.to_string()), Err(reason.into()));
    }
    assert!(many(1024, 1).check().is_ok() && caps().check() == Ok(Vec::new()));
}

#[cfg_attr(not(feature = "planted"), test)]
fn each_node_has_a_quota_of_its_own() {
    let mut index = Index::new(ME);
    let many = |from: usize| {
        let tags = (0..600).fold(caps(), |caps, n| caps.tag(&(from + n).to_string()));
        tags.check().unwrap()
    };
    for n in 0..4 {
        index.says(node(n), b"a", &many(n as usize * 10_000));
        index.reach(&node(n), Some(MS));
    }
    let count = |index: &Index, n| index.caps(&node(n)).unwrap().len();
    assert_eq!([0, 1, 2, 3].map(|n| count(&index, n)), [600; 4]);
    // What its parts say beyond the limit is not shown, in whatever order it came.
    let mut later = index.clone();
    index.says(node(1), b"b", &many(90_000));
    later.says(node(1), b"b", &many(10_000));
    later.says(node(1), b"a", &many(90_000));
    later.says(node(1), b"a", &many(10_000));
    later.says(node(1), b"b", &many(90_000));
    assert_eq!((count(&index, 1), count(&index, 2)), (MAX_TAGS, 600));
    assert_eq!(index.caps(&node(1)), later.caps(&node(1)));
    // One tag is looked up as it is among all of them, and only at who says it.
    let said = index.said(&index.nodes[index.places[&node(2)] as usize]);
    assert!(said.iter().all(|(key, value)| index.value(&node(2), key).as_ref() == Some(value)));
    assert!(said.keys().all(|key| index.value(&node(3), key).is_none()));
    // This node is told before it says too much.
    let more = (0..500).fold(caps(), |caps, n| caps.tag(&format!("+{n}")));
    assert_eq!(index.check(b"b", &more), Err(CapsError::TooMany { tags: 1100 }));
    assert!(index.check(b"a", &more).is_ok(), "it takes the place of what stood there");
}

#[cfg_attr(not(feature = "planted"), test)]
fn tags_without_end_do_not_fill_the_memory() {
    let mut index = Index::new(ME);
    index.most = 1_000;
    let body = |n: u64| (0..100).fold(caps().tag("gpu"), |caps, tag| caps.tag(&(n * 100 + tag).to_string()));
    for n in 1..20 {
        index.says(node(n), b"", &body(n).check().unwrap());
        index.reach(&node(n), Some(MS));
        assert!(index.tags.len() <= 1_000);
    }
    assert_eq!(index.find(&pred!(gpu)).len(), 19, "who says what others say is found");
    assert_eq!(index.find(&pred!("1900")), []);
    assert_eq!(index.value(&node(19), "1900"), Some(Value::Set), "who is asked about says it all the same");
    // Once there is room, all are found by all that they say.
    (1..13).for_each(|n| index.says(node(n), b"", &[]));
    for n in 13..20 {
        let last = n * 100 + 99;
        let asked: Predicate = format!("\"{last}\"").parse().unwrap();
        assert_eq!(index.find(&asked).len(), 1, "{asked}");
    }
}

/// Nodes that live for a short time, each with names that nobody else bears.
#[cfg_attr(not(feature = "planted"), test)]
fn who_is_gone_leaves_nothing_behind() {
    let mut index = Index::new(ME);
    index.most = 1_000;
    let names = |n: u64| (0..64).map(move |name| format!("{n}/{name}"));
    for n in 1..20 {
        index.bears(node(n), names(n));
        index.reach(&node(n), Some(MS));
    }
    assert_eq!(index.find(&pred!(bears("19/0"))), [], "there is no room");
    (1..20).for_each(|n| index.gone(&node(n)));
    assert_eq!((index.places.len(), index.tags.len()), (1, 0));
    index.bears(node(20), names(20));
    index.reach(&node(20), Some(MS));
    assert_eq!(index.find(&pred!(bears("20/0"))).len(), 1);
    index.gone(&node(21));
    assert_eq!(index.places.len(), 2, "nobody knew it");
}

/// Level by level.
#[cfg_attr(not(feature = "planted"), test)]
fn who_bears_a_name_sees_what_is_kept_to_it_and_not_to_the_one_beside() {
    let sees = |kept: &str| {
        ["@eu", "@eu/plant", "@eu/plant/7", "@eu/plants", "@us"].map(|name| {
            let mut index = Index::new(ME);
            index.bears(ME, [name]);
            index.says(node(1), b"", &caps().only_for(kept, caps().tag("gpu")).check().unwrap());
            index.reach(&node(1), Some(MS));
            index.find(&pred!(gpu)).len()
        })
    };
    assert_eq!(sees("@eu/plant"), [0, 1, 0, 0, 0]);
    assert_eq!(sees("@eu/plant/*"), [0, 0, 1, 0, 0]);
    assert_eq!(sees("@eu/*"), [0, 1, 1, 1, 0]);

    let mut index = Index::new(ME);
    index.bears(node(1), ["@eu/plant/7"]);
    index.reach(&node(1), Some(MS));
    let found = ["@eu", "@eu/plant", "@eu/plant/7", "@eu/*", "@eu/plant/*", "@us/*"].map(|name| {
        let asked = pred!(bears({ name }));
        index.find(&asked).len()
    });
    assert_eq!(found, [0, 0, 1, 1, 1, 0]);
}

/// A node says how busy each of its services is; what its application says of the whole node goes before that.
#[test]
fn a_node_that_came_back_between_two_looks_is_not_told_as_gone_at_last() {
    for (back, forgotten_last) in [(1, 2), (2, 1)] {
        let (mut index, mut watch) = (Index::new(ME), Watch::new(pred!(gpu)));
        let come = |index: &mut Index, n| {
            index.says(node(n), b"app", &caps().tag("gpu").check().unwrap());
            index.reach(&node(n), Some(MS));
        };
        come(&mut index, 1);
        come(&mut index, 2);
        assert_eq!(watch.poll(&index).len(), 2);
        for n in [back, forgotten_last] {
            index.says(node(n), b"app", &[]);
            index.gone(&node(n));
        }
        come(&mut index, back);
        let told = watch.poll(&index);
        assert!(matches!(told[..], [Change::Gone(_), Change::Gone(_), Change::Came(_)]), "{told:?}");
    }
}

#[test]
fn how_busy_counts_what_is_asked_for_unless_the_node_says_more() {
    let mut index = Index::new(ME);
    let serves = caps().tag("nrpc:sum").tag("nrpc:print");
    for n in 1..4 {
        index.says(node(n), b"calls 0", &serves.check().unwrap());
        index.reach(&node(n), Some(MS * n as u32));
    }
    let says = |load: &str| caps().number(load, 1).check().unwrap();
    index.says(node(1), b"load", &says("nrpc.load:sum"));
    let order = |index: &Index, query: &Predicate| {
        index.find(query).iter().map(|found| (found.id, found.load.whole())).collect::<Vec<_>>()
    };
    let all = |order: [(u64, i64); 3]| order.map(|(n, load)| (node(n), load));
    assert_eq!(order(&index, &pred!(nrpc("sum"))), all([(2, 0), (3, 0), (1, 1)]));
    assert_eq!(order(&index, &pred!(nrpc("print"))), all([(1, 0), (2, 0), (3, 0)]));
    index.says(node(1), b"app", &caps().number("load", 0).check().unwrap());
    index.says(node(2), b"app", &says("load"));
    assert_eq!(order(&index, &pred!(nrpc("sum"))), all([(1, 0), (3, 0), (2, 1)]));
    let told = Watch::new(pred!(nrpc("sum"))).poll(&index);
    assert!(told.iter().any(|change| matches!(change, Change::Came(found) if found.load.whole() == 1)));
}

/// Each call asks that, and a mesh has thousands of nodes that say how busy they are.
#[test]
fn how_far_some_are_is_known_without_a_look_at_the_others() {
    let mut index = Index::new(ME);
    (1..4).for_each(|n| index.reach(&node(n), Some(MS)));
    for (n, load) in [(1, "0.5"), (2, "1")] {
        let says = caps().number("nrpc.load:sum", load).number("nrpc.load:print", "0.9");
        index.says(node(n), b"load", &says.check().unwrap());
    }
    // Without the table of who says what, among all nodes.
    index.tags.clear();
    let away = |index: &Index| index.away(&pred!(nrpc("sum")), &[3, 1, 2, 9].map(node));
    let busy = [Duration::from_micros(998), Duration::from_secs(1)].map(|waits| MS + waits);
    assert_eq!(away(&index), [MS, busy[0], busy[1], Duration::ZERO]);
    index.says(node(2), b"load", b"");
    assert_eq!(away(&index), [MS, busy[0], MS, Duration::ZERO]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn who_cannot_be_reached_does_not_count() {
    let mut index = Index::new(ME);
    index.says(node(1), b"app", &caps().tag("gpu").check().unwrap());
    let counts = [Some(Duration::ZERO), None].map(|rtt| {
        index.reach(&node(1), rtt);
        index.reached()
    });
    assert_eq!(counts, [2, 1]);
}

#[cfg_attr(not(feature = "planted"), test)]
fn who_is_near_and_idle_comes_first() {
    let mut index = Index::new(ME);
    for (n, ms, load) in [(1, 30, "0"), (2, 1, "0.99"), (3, 2, "0.5"), (4, 1, "0.9")] {
        index.says(node(n), b"load", &caps().number("load", load).check().unwrap());
        index.reach(&node(n), Some(MS * ms));
    }
    let order = |index: &Index| index.find(&pred!()).iter().map(|found| found.id).collect::<Vec<_>>();
    assert_eq!(order(&index), [0, 3, 4, 1, 2].map(node));
    index.reach(&node(3), Some(MS * 100));
    index.reach(&ME, None);
    assert_eq!(order(&index), [0, 4, 1, 2, 3].map(node));
    // Of equals not all choose the same one, but each always the same.
    let first = |me: u64| {
        let mut index = Index::new(node(me));
        (1..10).for_each(|n| index.reach(&node(n), Some(MS)));
        index.find(&pred!())[1].id
    };
    let chosen: BTreeSet<_> = (10..40).map(first).collect();
    assert!(chosen.len() > 5 && first(10) == first(10), "{chosen:?}");
}

#[cfg_attr(not(feature = "planted"), test)]
fn numbers_are_exact_and_versions_have_an_order() {
    for (text, thousandths) in
        [("0", 0), ("-0", 0), ("64", 64_000), ("1_000.5", 1_000_500), ("-0.001", -1), ("2.5000", 2_500)]
    {
        assert_eq!(Number::read(text.as_bytes()).map(Number::thousandths), Ok(thousandths), "{text}");
    }
    for text in ["", "-", ".5", "1.2.3", "1e3", "+1", "x", "1.0005", "9223372036854776"] {
        assert!(Number::read(text.as_bytes()).is_err(), "{text}");
    }
    for thousandths in [0, 1, -1, 500, -1_500, 80_000, i64::MAX - 1, 1 - i64::MAX] {
        let number = Number::from_thousandths(thousandths);
        assert_eq!(Number::read(number.to_string().as_bytes()), Ok(number));
    }
    for versions in VERSIONS.windows(2) {
        assert_eq!(value::order(versions[0], versions[1]), core::cmp::Ordering::Less, "{versions:?}");
        assert_eq!(value::order(versions[1], versions[0]), core::cmp::Ordering::Greater, "{versions:?}");
    }
    // As numbers the first is greater, as versions the second. Zeros in front make another text, and no other number.
    let said = caps().text("a", "1.9").text("b", "1.10").text("c", "007");
    assert!(said.fits(&pred!(a > 1.1 && a < "1.10" && b == "1.10" && c == "007" && c != "7" && c > "6")));
    assert!(!said.fits(&pred!(b > 0 || c > 0)), "what is written otherwise than numbers are is none");
    let far = u64::MAX;
    assert!(said.fits(&pred!(a < { far } && a > { i64::MIN })));
}

#[cfg_attr(not(feature = "planted"), test)]
fn mistakes_in_predicates_are_named_where_they_are() {
    let deep = "(".repeat(33) + "a" + &")".repeat(33);
    let long = ["a"; 33].join("||");
    for (text, what, before) in [
        ("a b", "`&&` or `||` has to stand here, or the end", "a"),
        ("a &&", "a tag has to stand here: a word, or any text in quotes", "a &&"),
        ("nrpc:echo", "a tag `kind:name` is asked for as `kind(\"name\")`", "nrpc"),
        ("a = 5", "two `=` compare", "a"),
        ("a >= ", "a number or a text in quotes has to stand here", "a >="),
        ("a >= b", "a number or a text in quotes has to stand here", "a >="),
        ("a == {b}", "a value has to stand here: braces are for `pred!`", "a =="),
        ("a < 0.0001", "has more than three digits after the point: round it first", "a <"),
        ("(a || b", "a `)` has to stand here", "(a || b"),
        ("model(5)", "a name stands in quotes", "model(5"),
        ("a == \"b", "a text has to end with a quote, and has no `\\`", "a == \"b"),
        (&deep, "this is too deep: at most 32 parentheses and `!` stand in each other", &deep[..32]),
        (&long, "this is too long: a predicate has at most 64 tests and signs", &long),
    ] {
        let error = PredicateError { what, before: before.into() };
        assert_eq!(text.parse::<Predicate>(), Err(error), "{text}");
    }
    // Only the parentheses that are needed are printed, so that what was read can be read again.
    for text in ["a && b || c", "(a || b) && c", "!(a && b)", "!(a || b)", "a != 1 || !b < 2"] {
        assert_eq!(text.parse::<Predicate>().map(|asked| asked.to_string()), Ok(text.into()));
    }
    for text in ["", " ", "a", "a&&b||!c", "\"a\"==\"b\"", "x.y<-1", "kind(\"a b\").part!=\"c\""] {
        assert!(text.parse::<Predicate>().is_ok(), "{text}");
    }
}

#[cfg_attr(not(feature = "planted"), test)]
fn values_of_the_program_stand_where_they_are_written() {
    let (name, need, versions) = ("llama-3", 100_000, ["12.4".to_string()]);
    let asked = pred!(
        gpu && (model({ name }).context >= { need + 1 } || model({ name }) == { &versions[0] })
            && !bears({ "a".to_string() })
    );
    let printed =
        r#"gpu && (model("llama-3").context >= 100001 || model("llama-3") == "12.4") && !bears("a")"#;
    assert_eq!(asked.to_string(), printed);
    assert_eq!(printed.parse(), Ok(asked));
}

#[cfg_attr(not(feature = "planted"), test)]
fn a_trace_says_what_is_missing() {
    let mut index = Index::new(ME);
    let query = pred!(gpu && !busy && region == "eu");
    assert_eq!(
        index.trace(&node(1), &query).to_string(),
        "no   gpu && !busy && region == \"eu\"\n  no   is known here\n  no   gpu && !busy && region == \"eu\"\n    \
         no   gpu\n    yes  !busy\n      no   busy\n    no   region == \"eu\"\n"
    );
    index.says(node(1), b"", &caps().tag("gpu").text("region", "us").check().unwrap());
    assert_eq!(index.trace(&node(1), &query).parts[0].clause, "can be reached");
    index.reach(&node(1), Some(MS));
    let trace = index.trace(&node(1), &query);
    assert!(trace.to_string().ends_with("  no   region == \"eu\": it says us\n"), "{trace}");
}

#[cfg_attr(not(feature = "planted"), test)]
fn views_are_read_as_they_were_written() {
    let hardware = Hardware {
        cores: 8,
        memory_gb: 64,
        arch: "x86_64".into(),
        gpu: "H100".into(),
        gpus: 2,
        gpu_memory_gb: 80,
    };
    let storage = Storage { disk: "nvme".into(), disk_gb: 2000, disk_free_gb: 900 };
    let [one, two] =
        ["a", "b.c"].map(|name| Model { name: name.into(), context: 8, speed: 40, ..Model::default() });
    let software = Software { name: "cuda".into(), version: "12.4".into() };
    let tool = Tool { name: "search".into(), ..Tool::default() };
    let said = caps().with(hardware.clone()).with(storage.clone()).with(one.clone()).with(two.clone());
    let said = said.with(software.clone()).with(tool.clone());
    let said = Capabilities::decode_exact(&said.check().unwrap()).unwrap();
    assert_eq!((Hardware::all(&said), Storage::all(&said)), ([hardware].into(), [storage].into()));
    assert_eq!((Software::all(&said), Tool::all(&said)), ([software].into(), [tool].into()));
    assert_eq!(Model::all(&said), [one, two]);
    assert!(said.fits(&pred!(
        tool("search") && software("cuda") >= "12" && gpu == "H100" && model("b.c").speed > 39
    )));
    assert_eq!(Hardware::all(&caps()), []);
}

#[cfg(feature = "planted")]
#[test]
fn planted_bugs_are_found() {
    use crate::planted::{ALL, Bug, choose};

    let tests: [fn(); 4] = [
        the_index_finds_what_a_scan_finds,
        who_bears_a_name_sees_what_is_kept_to_it_and_not_to_the_one_beside,
        each_node_has_a_quota_of_its_own,
        what_does_not_fit_is_refused_with_the_reason,
    ];
    let fails = |test: &fn()| std::panic::catch_unwind(test).is_err();
    assert!(!tests.iter().any(fails), "without a bug");
    let mine = ["GhostShown", "PartMerged", "TagLeft", "NumberRounded", "QuotaShared", "KeptShown"];
    for (bug, name, _) in ALL.iter().filter(|(_, name, _)| mine.contains(name)) {
        choose(*bug);
        let found = tests.iter().any(fails);
        choose(Bug::None);
        assert!(found, "{name}");
    }
}
