//! One member: its copy, its folder, and what the program around the copy would remember.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use net_proto::identity::EntityId;
use net_proto::log::Sizes;
use net_proto::replica::{MemberStatus, Offers, Opening, Replicated, WhenFull};

use super::folder::{Files, Folder};
use super::rules::Pending;

/// The bytes in a file of a copy that trims. They are few, so that a short run goes through many files.
pub const FILE: u64 = 1_500;

pub fn id(member: usize) -> EntityId {
    EntityId([member as u8 + 1; 32])
}

pub fn index(node: EntityId) -> usize {
    usize::from(node.0[0]) - 1
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// So many bytes; `None`: everything.
    pub keep: Option<u64>,
    pub when_full: WhenFull,
}

impl Limits {
    pub fn sizes(self) -> Sizes {
        self.keep.map_or(Sizes { file: 4_000, all: u64::MAX }, |all| Sizes { file: FILE, all })
    }
}

#[derive(Clone, Default)]
pub struct Backup {
    pub files: Files,
    snapshot: u64,
}

/// What ends with a crash.
pub struct Program {
    pub copy: Replicated,
    /// Whether the copy has read its files.
    pub is_open: bool,
    pub incarnation: u64,
    /// How many records it has appended.
    pub appended: u64,
    pub pending: VecDeque<Pending>,
    /// The position of the next record that the copy will show.
    pub next: u64,
    /// For each question for the latest: the position that its answer has to cover.
    pub questions: Vec<u64>,
    /// So many of those have their answer.
    pub answered: usize,
    /// Where each reader that waits begins.
    pub readers: BTreeMap<u64, u64>,
    /// The number of the last read or wish.
    pub calls: u64,
    pub offers: Offers,
    /// Whether its snapshot has to stay, as another member fetches it.
    pub lends: bool,
}

impl Program {
    pub fn new(copy: Replicated, incarnation: u64) -> Self {
        Self {
            copy,
            is_open: false,
            incarnation,
            appended: 0,
            pending: VecDeque::new(),
            next: 0,
            questions: Vec::new(),
            answered: 0,
            readers: BTreeMap::new(),
            calls: 0,
            offers: Offers::default(),
            lends: false,
        }
    }

    /// Whether nothing is left to be done, as far as this member knows.
    pub fn is_well(&self) -> bool {
        if !self.pending.is_empty() || !self.readers.is_empty() || self.answered < self.questions.len() {
            return false;
        }
        let status = self.copy.status();
        let is_at_aim = status.members.iter().all(|it| it.votes == it.is_to_vote && !it.has_lost_vote);
        status.is_current && status.stall().is_none() && is_at_aim
    }
}

pub struct Member {
    pub limits: Limits,
    pub folder: Folder,
    /// `None` while it is down.
    pub program: Option<Program>,
    /// The last position in its snapshot. A snapshot is only this number, and no crash harms it.
    pub snapshot: u64,
    /// How it opens the log the next time, if not as usual.
    pub opening: Option<Opening>,
    /// It is not started.
    pub is_away: bool,
    /// Its files were damaged or are old, so it has a reason to give up its vote.
    pub is_harmed: bool,
}

impl Member {
    pub fn new(limits: Limits, folder: Folder) -> Self {
        Self { limits, folder, program: None, snapshot: 0, opening: None, is_away: false, is_harmed: false }
    }

    /// Its program, if that has opened the log.
    pub fn open(&mut self) -> Option<&mut Program> {
        self.program.as_mut().filter(|it| it.is_open)
    }

    pub fn is_open(&self) -> bool {
        self.program.as_ref().is_some_and(|it| it.is_open)
    }

    pub fn copy(&self) -> Option<&Replicated> {
        self.program.as_ref().map(|it| &it.copy)
    }

    /// The position of the next record that it will show; 0 while it is down.
    pub fn next(&self) -> u64 {
        self.program.as_ref().map_or(0, |it| it.next)
    }

    pub fn backup(&self) -> Backup {
        Backup { files: self.folder.files(), snapshot: self.snapshot }
    }

    pub fn put_back(&mut self, backup: &Backup) {
        self.folder.replace(&backup.files);
        self.snapshot = backup.snapshot;
    }

    pub fn wipe(&mut self) {
        self.put_back(&Backup::default());
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Program { copy, pending, questions, answered, readers, .. }) = &self.program else {
            return write!(f, "is down");
        };
        let status = copy.status();
        let those = |are: fn(&MemberStatus) -> bool| {
            Vec::from_iter(status.members.iter().filter(|it| are(it)).map(|it| index(it.node)))
        };
        write!(
            f,
            "stall {:?}, leader {:?} in term {}",
            status.stall(),
            status.leader.map(index),
            status.term
        )?;
        write!(f, ", current {}, {} strangers", status.is_current, status.strangers.len())?;
        write!(f, "; gone {}, snapshot {}", copy.gone(), self.snapshot)?;
        write!(f, ", committed {}, end {}", status.committed, copy.end())?;
        write!(f, "; voters {:?}, aim {:?}", those(|it| it.votes), those(|it| it.is_to_vote))?;
        write!(f, ", lost votes {:?}, unheard {:?}", those(|it| it.has_lost_vote), those(|it| !it.is_heard))?;
        let (appends, questions) = (pending.len(), questions.len() - answered);
        write!(f, "; {appends} appends, {questions} questions and {} readers wait", readers.len())
    }
}
