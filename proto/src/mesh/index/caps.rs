//! What a node says that it can do.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt::Display;

use thiserror::Error;

use super::value::{Number, Value};
use super::{BEARS, View};
use crate::codec::{BufferTooSmall, DecodeError, Reader, Wire, Writer};
use crate::statement::MAX_BODY;

/// Most tags that are shown of one node, all its parts together.
pub const MAX_TAGS: usize = 1024;
/// Longest tag in bytes: key, value, and whom it is kept to.
pub const MAX_TAG: usize = 256;

/// Why something cannot be announced.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CapsError {
    /// A tag, or a name that it is kept to, that cannot be written.
    #[error("`{text}` {why}")]
    Tag {
        /// What was to be said.
        text: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A number that cannot be kept exactly, or a text that cannot be written.
    #[error("{key}: `{value}` {why}")]
    Value {
        /// Of which tag.
        key: String,
        /// What was to be said.
        value: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A tag is too long.
    #[error("the tag `{key}` has {len} bytes, and at most {MAX_TAG} are allowed")]
    TooLong {
        /// Which one.
        key: String,
        /// Its length with its value and whom it is kept to, in bytes.
        len: usize,
    },
    /// There are too many tags.
    #[error("this node would have {tags} tags, and others see {MAX_TAGS} of one node")]
    TooMany {
        /// All that it would say.
        tags: usize,
    },
    /// All together is too long for one statement.
    #[error(
        "an announcement has at most {MAX_BODY} bytes, and this one has {bytes}: say less, or leave long texts to a service that others ask"
    )]
    TooMuch {
        /// Its length, in bytes.
        bytes: usize,
    },
}

/// Nothing yet: the start of an announcement.
///
/// ```
/// use net_proto::mesh::index::caps;
///
/// let mine = caps().tag("gpu").number("memory_gb", 80).text("region", "eu");
/// assert!(mine.check().is_ok());
/// ```
pub fn caps() -> Capabilities {
    Capabilities::default()
}

/// What a node can do: tags, some with a number or a text behind them. A key has one value; what is said last stands.
///
/// What does not fit is remembered and refused when it is announced, by [`Capabilities::check`], so that an
/// announcement can be written in one piece.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// By whom they are kept to, with "" for all, and by key. None of the inner maps is empty.
    pub(super) tags: BTreeMap<String, BTreeMap<String, Value>>,
    wrong: Option<CapsError>,
}

impl Capabilities {
    /// Says that something is there: `gpu`. With a kind in front tags are told apart: `lang:en` is asked for by `lang("en")`.
    pub fn tag(self, tag: &str) -> Self {
        self.say(tag, Value::Set)
    }

    /// Says a number: an integer, a float, or whatever prints as a decimal. It has at most three digits after the point,
    /// as what is compared has to be exact.
    ///
    /// ```
    /// use net_proto::mesh::index::caps;
    ///
    /// assert!(caps().number("load", 0.25).check().is_ok());
    /// let error = caps().number("load", 0.1 + 0.2).check().unwrap_err();
    /// assert_eq!(
    ///     error.to_string(),
    ///     "load: `0.30000000000000004` has more than three digits after the point: round it first"
    /// );
    /// ```
    pub fn number(self, key: &str, number: impl Display) -> Self {
        let mut text = number.to_string();
        if planted!(NumberRounded)
            && let Some(point) = text.find('.')
        {
            text.truncate(point + 4);
        }
        match Number::read(text.as_bytes()) {
            Ok(number) => self.say(key, Value::Number(number)),
            Err(why) => self.refuse(CapsError::Value { key: key.into(), value: text, why }),
        }
    }

    /// Says a text: `region` is `eu`.
    pub fn text(self, key: &str, text: impl AsRef<str>) -> Self {
        let text = text.as_ref();
        match check(text) {
            Ok(()) => self.say(key, Value::read(text)),
            Err(why) => self.refuse(CapsError::Value { key: key.into(), value: text.into(), why }),
        }
    }

    /// Says what a view has: [`Hardware`](super::Hardware), a [`Model`](super::Model), or one of your own.
    pub fn with(self, view: impl View) -> Self {
        view.say(self)
    }

    /// Says more to those who bear a name, or with `@eu/*` any name below `@eu`, and to this node itself. It goes before what is said to all:
    /// two prices of one thing are possible. Other nodes do not *show* it, but carry it: nothing secret belongs here.
    ///
    /// ```
    /// use net_proto::mesh::index::caps;
    ///
    /// let mine = caps().number("price", 5).only_for("acme", caps().tag("spare").number("price", 3));
    /// ```
    pub fn only_for(mut self, name: &str, more: Self) -> Self {
        if let Err(why) = check(name) {
            return self.refuse(CapsError::Tag { text: name.into(), why });
        }
        for (other, tags) in more.tags {
            if !other.is_empty() {
                let why = "stands within what is kept to another name: a tag is kept to one";
                return self.refuse(CapsError::Tag { text: other, why });
            }
            self.tags.entry(name.into()).or_default().extend(tags);
        }
        self.wrong = self.wrong.or(more.wrong);
        self
    }

    /// Says something no more, to whomever.
    pub fn without(mut self, key: &str) -> Self {
        self.tags.retain(|_, tags| {
            tags.remove(key);
            !tags.is_empty()
        });
        self
    }

    /// Keeps only what is said under these keys, to whomever.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.tags.retain(|_, tags| {
            tags.retain(|key, _| keep(key));
            !tags.is_empty()
        });
    }

    /// What is said to all.
    pub(super) fn of(tags: BTreeMap<String, Value>) -> Self {
        let tags = if tags.is_empty() { BTreeMap::new() } else { BTreeMap::from([(String::new(), tags)]) };
        Self { tags, wrong: None }
    }

    /// What stands behind a key for all.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.tags.get("").and_then(|tags| tags.get(key))
    }

    /// Keys and values for all, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value)> {
        self.tags.get("").into_iter().flatten().map(|(key, value)| (key.as_str(), value))
    }

    /// The keys of all tags, for whomever.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.tags.values().flat_map(BTreeMap::keys).map(String::as_str)
    }

    /// How many tags there are, for whomever.
    pub fn len(&self) -> usize {
        self.tags.values().map(BTreeMap::len).sum()
    }

    /// Whether nothing is said.
    pub fn is_empty(&self) -> bool {
        self.tags.is_empty()
    }

    /// The body of the statement that announces it, or the first thing that does not fit.
    pub fn check(&self) -> Result<Vec<u8>, CapsError> {
        if let Some(wrong) = &self.wrong {
            return Err(wrong.clone());
        }
        for (name, tags) in &self.tags {
            for (key, value) in tags {
                let len = written(name, key, value).len();
                if len > MAX_TAG {
                    return Err(CapsError::TooLong { key: key.clone(), len });
                }
            }
        }
        let (tags, body) = (self.len(), self.to_vec());
        if tags > MAX_TAGS {
            return Err(CapsError::TooMany { tags });
        }
        if body.len() > MAX_BODY {
            return Err(CapsError::TooMuch { bytes: body.len() });
        }
        Ok(body)
    }

    fn say(mut self, key: &str, value: Value) -> Self {
        if let Err(why) = check_key(key) {
            return self.refuse(CapsError::Tag { text: key.into(), why });
        }
        self.tags.entry(String::new()).or_default().insert(key.into(), value);
        self
    }

    fn refuse(mut self, wrong: CapsError) -> Self {
        self.wrong.get_or_insert(wrong);
        self
    }
}

/// Whether a text can stand in a tag, and in quotes in a predicate.
fn check(text: &str) -> Result<(), &'static str> {
    if text.is_empty() {
        Err("is nothing: leave it out")
    } else if text.contains(|c: char| c.is_control() || c == '"' || c == '\\') {
        Err("has a quote, a backslash or a control character, which nobody could ask for")
    } else {
        Ok(())
    }
}

fn check_key(key: &str) -> Result<(), &'static str> {
    if key.contains('=') {
        Err("has a `=`: say it with `text` or `number`")
    } else if key.starts_with(BEARS) {
        Err("is what a node bears by right, and cannot be announced")
    } else {
        check(key)
    }
}

/// Parts a name from the tag that is kept to it.
const KEPT: char = '\0';

/// A tag as it is written: `gpu`, `memory_gb=80`, or with a name and a zero byte in front.
fn written(name: &str, key: &str, value: &Value) -> String {
    let mut text = String::with_capacity(name.len() + key.len() + 16);
    text.push_str(name);
    if !name.is_empty() {
        text.push(KEPT);
    }
    text.push_str(key);
    if *value != Value::Set {
        text.push('=');
        text.push_str(&value.to_string());
    }
    text
}

impl Wire for Capabilities {
    const NAME: &'static str = "tags";

    fn decode(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (mut all, mut last, mut left) = (Self::default(), None, MAX_TAGS);
        while !r.is_empty() {
            let wrong = DecodeError::Invalid("tag");
            let text = core::str::from_utf8(r.bytes(MAX_TAG, "tag")?).map_err(|_| wrong)?;
            let (name, tag) = text.split_once(KEPT).unwrap_or(("", text));
            let (key, value) = match tag.split_once('=') {
                Some((key, value)) => (key, check(value).map(|()| Value::read(value))),
                None => (tag, Ok(Value::Set)),
            };
            let value = value.and_then(|value| check_key(key).map(|()| value)).map_err(|_| wrong)?;
            if text.contains(KEPT) {
                check(name).map_err(|_| wrong)?;
            }
            if last >= Some((name, key)) {
                return Err(DecodeError::NotCanonical("order of tags"));
            }
            last = Some((name, key));
            left = left.checked_sub(1).ok_or(DecodeError::Invalid("number of tags"))?;
            match all.tags.get_mut(name) {
                Some(tags) => _ = tags.insert(key.into(), value),
                None => _ = all.tags.insert(name.into(), BTreeMap::from([(key.into(), value)])),
            }
        }
        Ok(all)
    }

    fn encode(&self, w: &mut Writer<'_>) -> Result<(), BufferTooSmall> {
        for (name, tags) in &self.tags {
            tags.iter().try_for_each(|(key, value)| w.bytes(written(name, key, value).as_bytes()))?;
        }
        Ok(())
    }
}
