//! The rare moments that runs count, and which of them a search has to reach.

pub(super) const LEADS: &str = "a node begins to lead";
pub(super) const CONFIRMED: &str = "a record is confirmed";
pub(super) const ELECTS: &str = "the lead is to move";
pub(super) const CHANGES: &str = "the voters are to change";
pub(super) const REFUSED: &str = "a condition did not hold";
pub(super) const UNSURE: &str = "a receipt is unsure";
pub(super) const IN_DOUBT: &str = "a record may be among those that its copy has missed";
pub(super) const UNFLUSHED: &str = "a receipt for no records waits for one that is unsure";
pub(super) const TRIMMED: &str = "a reader is told that records were removed";
pub(super) const DAMAGED: &str = "a damaged copy is opened";
pub(super) const REPEATED: &str = "an append is repeated at another member";
pub(super) const DEPOSED: &str = "a leader that was hit follows another one";
pub(super) const ASIDE: &str = "records are aside in the end";
pub(super) const RESTORED: &str = "a backup is restored";
pub(super) const PREFERRED: &str = "the preferred voter has got the lead";
pub(super) const RELIEVED: &str = "a full member is to lose its vote";
pub(super) const VISITED: &str = "a record is appended and read through another member";
pub(super) const HAS_RUN: &str = "a call has failed, and its record is in the log";
pub(super) const RECOVERED: &str = "a copy is recovered";
pub(super) const HEARD: &str = "a subscriber gets an event from a replicated log";
pub(super) const NO_TASK: &str = "a task that is to change is gone";
pub(super) const FLUSHED: &str = "a bus has its events in a replicated log";
pub(super) const UNSERVED: &str = "a reader of the bus finds no member that serves";
pub(super) const DONE: &str = "a job from a replicated log is done";
pub(super) const AGAIN: &str = "a job that is done comes from a former lender";
pub(super) const DEAD: &str = "a member reads a dead letter";
pub(super) const BACK: &str = "a member is back that was cut off for too long to serve";
pub(super) const ALONE: &str = "a member that was away serves alone";
pub(super) const ORDERED: &str = "the voters are changed through another member";
pub(super) const DISCARDED: &str = "a subscriber is told that a replicated channel has discarded events";
pub(super) const AWAITED: &str = "a poll waits for what its bus has flushed at another member";
pub(super) const VOTED: &str = "a vote leaves, and is on disk";
pub(super) const ACKNOWLEDGED: &str = "an ACK leaves, and its records are on disk";
pub(super) const COMPARED: &str = "an ACK leaves, and is compared with the disk of the leader";
pub(super) const WOKEN: &str = "a member that has rested asks behind records that are gone";
pub(super) const FORGOTTEN: &str = "an append is repeated behind more names than a leader remembers";
pub(super) const OUTRUN: &str = "a reader of every change finds its next record removed";
pub(super) const GIVEN_UP: &str = "a record that a copy had is nowhere but aside";
pub(super) const DOUBTED: &str =
    "a member has published into a cut, and is back behind records that are gone";
pub(super) const READY: &str = "a member gets a vote, and has the records before that";
pub(super) const EDGE: &str = "a reader begins at the last record that was removed";
pub(super) const JOINED: &str = "nodes have waited for the only copy of a log, and join it";
pub(super) const HELD: &str = "a state has gone on while a reader kept an earlier one";
pub(super) const RESCUED: &str = "states have waited for the only voter with whole snapshots";
pub(super) const BLINKED: &str = "a member was back for a moment, and then has missed its own records";
pub(super) const RUINED: &str = "a reader is told of records that all voters have lost";
pub(super) const HOLED: &str = "a record may be among those that all voters have lost";
pub(super) const EARLY: &str = "a reader gets a copy that is still being opened";
pub(super) const PAGED: &str = "a caller is told that records were removed";
pub(super) const STUMBLED: &str = "a snapshot has arrived after its sync had failed";
pub(super) const UNUSED: &str = "a fold is forgotten once nobody has it open";
pub(super) const WITHDRAWN: &str = "a member whose disk hangs serves nobody";
pub(super) const BARRED: &str = "a member is refused by a voter that is away";
pub(super) const INHERITED: &str = "states have records that all voters have lost";
pub(super) const IMAGINED: &str = "a copy is opened as a loss of power would have left it";
pub(super) const SHORTENED: &str = "a copy is opened without a file that it removes";
pub(super) const UNDECIDED: &str = "nodes have waited for one that may have founded a log";
pub(super) const LOST: &str = "a copy is lost";

/// Marks that a few seeds must reach,
pub const REQUIRED: &[&str] =
    &[LEADS, CONFIRMED, ELECTS, CHANGES, REFUSED, REPEATED, LOST, TRIMMED, HEARD, VOTED, ACKNOWLEDGED, READY];
/// and those that take a campaign.
pub const RARE: &[&str] = &[
    DAMAGED, RESTORED, RECOVERED, NO_TASK, IN_DOUBT, FLUSHED, DONE, DEAD, BACK, ALONE, AWAITED, WOKEN,
    FORGOTTEN, OUTRUN, GIVEN_UP, DOUBTED, COMPARED, EDGE, JOINED, HELD, RESCUED, BLINKED, RUINED, HOLED,
    EARLY, PAGED, STUMBLED, UNUSED, WITHDRAWN, BARRED, INHERITED, IMAGINED, UNDECIDED, DISCARDED, UNFLUSHED,
];
/// Those that faults wait for.
pub(super) const MOMENTS: [&str; 4] = [LEADS, CONFIRMED, ELECTS, CHANGES];
