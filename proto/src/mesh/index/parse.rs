//! The one parser of predicates. The compiler runs it for [`pred!`](crate::pred), and programs for what people type.
//!
//! ```text
//! either = both { "||" both }
//! both   = single { "&&" single }
//! single = "!" single | "(" either ")" | test
//! test   = tag [ compare value ]
//! tag    = text | word [ "(" text ")" ] [ "." word ]
//! compare = "==" | "!=" | "<" | "<=" | ">" | ">="
//! value  = number | text          text = "…" or, within pred!, { an expression }
//! ```

use super::value::Number;

/// Most tests and signs in one predicate.
pub(super) const MAX_MARKS: usize = 64;
/// How deep parentheses and `!` may stand in each other.
const MAX_DEPTH: usize = 32;

/// From which byte of the text to which.
pub(super) type Span = (usize, usize);
const NOTHING: Span = (0, 0);

/// How a value is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compare {
    Less,
    AtMost,
    Equal,
    Other,
    AtLeast,
    More,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Piece {
    Nothing,
    Number(Number),
    Text(Span),
    /// The next value that the program gives.
    Given,
}

/// A part of a predicate. What it is about stands before each sign.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mark {
    Test { word: Span, name: Piece, part: Span, compare: Compare, value: Piece },
    Not,
    And,
    Or,
}

/// A predicate as text whose parts are found.
#[derive(Clone, Copy, Debug)]
pub struct Program<'t> {
    pub(super) text: &'t str,
    pub(super) marks: [Mark; MAX_MARKS],
    pub(super) len: usize,
}

/// What stands at a place where something else has to stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Mistake {
    pub what: &'static str,
    pub at: usize,
}

impl<'t> Program<'t> {
    /// For [`pred!`](crate::pred), which calls it while a program is compiled: the mistake is then an error of the compiler.
    #[doc(hidden)]
    pub const fn compiled(text: &'t str) -> Self {
        match Self::parse(text, true) {
            Ok(program) => program,
            Err(mistake) => {
                assert!(mistake.what.is_empty(), "{}", mistake.what);
                Self { text, marks: [Mark::Not; MAX_MARKS], len: 0 }
            }
        }
    }

    /// Only with `gives` may values be left to the program.
    pub(super) const fn parse(text: &'t str, gives: bool) -> Result<Self, Mistake> {
        let mut parser = Parser {
            text: text.as_bytes(),
            at: 0,
            gives,
            depth: 0,
            marks: [Mark::Not; MAX_MARKS],
            len: 0,
            wrong: None,
        };
        // Nothing at all is asked of a node.
        if parser.peek() != END {
            parser.either();
        }
        if parser.peek() == b':' {
            // As lists of tags show it.
            parser.fail("a tag `kind:name` is asked for as `kind(\"name\")`");
        }
        if parser.peek() != END {
            parser.fail("`&&` or `||` has to stand here, or the end");
        }
        match parser.wrong {
            Some(wrong) => Err(wrong),
            None => Ok(Self { text, marks: parser.marks, len: parser.len }),
        }
    }
}

/// What [`Parser::peek`] gives behind the last byte.
const END: u8 = 0;

struct Parser<'t> {
    text: &'t [u8],
    at: usize,
    gives: bool,
    depth: usize,
    marks: [Mark; MAX_MARKS],
    len: usize,
    /// The first mistake. The rest of the text is skipped then.
    wrong: Option<Mistake>,
}

impl Parser<'_> {
    const fn fail(&mut self, what: &'static str) {
        if self.wrong.is_none() {
            self.wrong = Some(Mistake { what, at: self.at });
        }
        self.at = self.text.len();
    }

    /// The next byte as it stands there.
    const fn byte(&self) -> u8 {
        if self.at < self.text.len() { self.text[self.at] } else { END }
    }

    /// The next byte that is no white space.
    const fn peek(&mut self) -> u8 {
        while self.byte().is_ascii_whitespace() {
            self.at += 1;
        }
        self.byte()
    }

    const fn eat(&mut self, sign: &[u8]) -> bool {
        self.peek();
        let mut n = 0;
        while n < sign.len() {
            if self.at + n >= self.text.len() || self.text[self.at + n] != sign[n] {
                return false;
            }
            n += 1;
        }
        self.at += n;
        true
    }

    const fn push(&mut self, mark: Mark) {
        if self.len == MAX_MARKS {
            return self.fail("this is too long: a predicate has at most 64 tests and signs");
        }
        self.marks[self.len] = mark;
        self.len += 1;
    }

    const fn either(&mut self) {
        self.both();
        while self.eat(b"||") {
            self.both();
            self.push(Mark::Or);
        }
    }

    const fn both(&mut self) {
        self.single();
        while self.eat(b"&&") {
            self.single();
            self.push(Mark::And);
        }
    }

    const fn single(&mut self) {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            self.fail("this is too deep: at most 32 parentheses and `!` stand in each other");
        } else if self.eat(b"!") {
            self.single();
            self.push(Mark::Not);
        } else if self.eat(b"(") {
            self.either();
            self.close();
        } else {
            self.test();
        }
        self.depth -= 1;
    }

    const fn close(&mut self) {
        if !self.eat(b")") {
            self.fail("a `)` has to stand here");
        }
    }

    const fn test(&mut self) {
        let (mut name, mut part) = (Piece::Nothing, NOTHING);
        let word = if self.peek() == b'"' {
            self.quoted()
        } else {
            let word = self.word();
            if self.eat(b"(") {
                name = self.value();
                if matches!(name, Piece::Number(_)) {
                    self.fail("a name stands in quotes");
                }
                self.close();
            }
            if self.eat(b".") {
                part = self.word();
            }
            word
        };
        let compare = if self.eat(b"==") {
            Compare::Equal
        } else if self.eat(b"!=") {
            Compare::Other
        } else if self.eat(b"<=") {
            Compare::AtMost
        } else if self.eat(b">=") {
            Compare::AtLeast
        } else if self.eat(b"<") {
            Compare::Less
        } else if self.eat(b">") {
            Compare::More
        } else {
            if self.peek() == b'=' {
                self.fail("two `=` compare");
            }
            return self.push(Mark::Test {
                word,
                name,
                part,
                compare: Compare::Equal,
                value: Piece::Nothing,
            });
        };
        let value = self.value();
        self.push(Mark::Test { word, name, part, compare, value });
    }

    const fn word(&mut self) -> Span {
        let (first, from) = (self.peek(), self.at);
        if !first.is_ascii_alphabetic() && first != b'_' {
            self.fail("a tag has to stand here: a word, or any text in quotes");
            return NOTHING;
        }
        while self.byte().is_ascii_alphanumeric() || self.byte() == b'_' {
            self.at += 1;
        }
        (from, self.at)
    }

    const fn quoted(&mut self) -> Span {
        self.at += 1;
        let from = self.at;
        while self.byte() != b'"' {
            if self.at >= self.text.len() || self.byte() == b'\\' {
                self.fail("a text has to end with a quote, and has no `\\`");
                return NOTHING;
            }
            self.at += 1;
        }
        self.at += 1;
        (from, self.at - 1)
    }

    const fn value(&mut self) -> Piece {
        match self.peek() {
            b'"' => Piece::Text(self.quoted()),
            b'-' | b'0'..=b'9' => self.number(),
            b'{' if self.gives => self.given(),
            b'{' => {
                self.fail("a value has to stand here: braces are for `pred!`");
                Piece::Nothing
            }
            _ => {
                self.fail("a number or a text in quotes has to stand here");
                Piece::Nothing
            }
        }
    }

    const fn number(&mut self) -> Piece {
        let negative = self.eat(b"-");
        self.peek();
        let from = self.at;
        while matches!(self.byte(), b'0'..=b'9' | b'.' | b'_') {
            self.at += 1;
        }
        match Number::read(self.text.split_at(self.at).0.split_at(from).1) {
            Ok(number) if negative => Piece::Number(Number::from_thousandths(-number.thousandths())),
            Ok(number) => Piece::Number(number),
            Err(what) => {
                self.at = from;
                self.fail(what);
                Piece::Nothing
            }
        }
    }

    /// The compiler has seen to it that braces match.
    const fn given(&mut self) -> Piece {
        let mut open = 0;
        while self.at < self.text.len() {
            match self.byte() {
                b'{' => open += 1,
                b'}' => open -= 1,
                _ => {}
            }
            self.at += 1;
            if open == 0 {
                return Piece::Given;
            }
        }
        Piece::Nothing
    }
}
