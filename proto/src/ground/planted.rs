//! Bugs on purpose, for testing the tests: the feature `planted` compiles them in, [`choose`] picks
//! one at run time. A build without the feature has neither.
//!
//! This is the one piece of global state in the crate: what is chosen must reach every machine, and no
//! machine may have a setting for being wrong.

use core::sync::atomic::{AtomicU16, Ordering};

macro_rules! bugs {
    ($($name:ident: $text:literal,)+) => {
        /// A bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u16)]
        pub enum Bug {
            /// The code as it is.
            None,
            $(#[doc = $text] $name,)+
        }

        /// All bugs: name and what is wrong with them.
        pub const ALL: &[(Bug, &str, &str)] = &[$((Bug::$name, stringify!($name), $text),)+];
    };
}

bugs! {
    AckUnreceived: "a packet in front of a gap is acknowledged though it never came",
    NonceReuse: "one packet in 64 is sealed under the number of the one before",
    LeaseKept: "an association that ends keeps its lease of the window pool",
    CreditNeverReturned: "what the application drained raises no stream's window",
    StreamCreditForgotten: "a lost frame that raises a stream's window is not sent again",
    PlacesForgotten: "a lost frame that allows more streams is not sent again",
    DataForgotten: "lost bytes of a stream are not sent again",
    OpenForgotten: "the lost opening of a stream is not sent again",
    ResetForgotten: "the lost reset of a stream is not sent again",
    FinForgotten: "the lost end of a stream is not sent again",
    DedupSkipped: "an unordered message that comes again is delivered again",
    GapIgnored: "bytes behind a gap are taken for the next ones",
    AckTimerStays: "the deadline of an acknowledgement outlives its sending",
    ProbeStuck: "the second probe timeout in a row does nothing",
    LostWake: "one time in 16 the application is not told that messages wait",
    EarlyFlush: "a flush is answered before the acknowledgement",
    ResetUncounted: "what a reset drops is missing in the ledger",
    InFlightLeak: "lost packets count as in flight for ever",
    AmplificationSkipped: "an address that proved nothing gets as much as it likes",
    LeftUnbounded: "readers that give up on large messages leave no credit for the readers of others",
    UnreadStarves: "what some streams do not read keeps others from sending large messages",
    TagIgnored: "packets are accepted whose tag is wrong",
    DormantUnasked: "nobody asks whether the peer of a dormant association is still there",
    GoodbyeUnsaid: "an association whose keys are old ends without a goodbye",
    ConnectFromMemory: "who connects is answered from memory if an association stands",
    ClockBackSilenced: "a node whose clock was set back counts as a recording of itself",
    LatenessBlamed: "what the own driver was late counts as the peer's silence",
    DiesYoung: "an association ends by itself 15 s after its keys were made",
    BackoffStays: "an acknowledgement does not end the backoff of the probe timeout, which grows to a minute",
    SizeStays: "the size of a path does not fall when large packets vanish",
    MarksStay: "everything is marked, also where marked packets vanish",
    ConfirmationWaits: "what confirms new keys waits for the congestion window, and keys that nobody confirmed stay",
    IndexKept: "a half-open handshake that expires keeps its index",
    RunDropped: "one run of fire-and-forget messages in two is thrown away",
    PoolForgotten: "who waits for the window pool is not served when credit of others comes back",
    LineForgotten: "who waits behind a stream that is reset is not served",
    RecallForgotten: "credit that nobody uses is never called back",
    LoanKept: "what was lent to a reader counts as lent for ever",
    PromisedTwice: "credit that the peer may still use is promised to another stream",
    PlaceKept: "a stream that ended keeps its place",
    PlaceUntold: "who was refused a stream is not told that there is a place",
    ReaderUntold: "nobody is told that a large message waits for its reader",
    // From here on of the event bus: see `of_bus`.
    DedupGapSeen: "events that a later one overtook count as seen",
    DedupForgets: "an event below the highest that was seen is new again",
    DedupLivesMixed: "deduplication takes all lives of a producer for one",
    CursorMinorOnly: "a cursor compares positions by their fine part only",
    CursorAhead: "a cursor stands behind what was fetched, not what was returned",
    LostUntold: "a reader is not told what the engine trimmed before it",
    ResumeSkips: "a new link resumes behind the first batch that is not acknowledged",
    OutboxTailDropped: "a life that recovers an outbox leaves its last event out",
    OutboxRenames: "an outbox replays events under new numbers",
    OutboxUnsynced: "an outbox calls durable what was written and not synced",
    IncarnationReused: "a producer that starts again keeps its incarnation",
    SampledUncounted: "what sampling leaves out is missing in the ledger",
    EvictedUncounted: "what gives way to newer events is missing in the ledger",
    RetiredForgotten: "a shard that retires is not read to its end",
    // From here on of calls: see `of_calls`.
    LifeIgnored: "calls are asked again of a server that restarted",
    RepeatRuns: "a repeated call runs beside itself",
    FloorForgotten: "a repeated call runs though its answer was forgotten",
    CancelLeaks: "handlers are not told that nobody waits",
    TurnStays: "a call that waited in vain is told so, and runs all the same",
    RoomKept: "what a long call had room for stays taken when it is given up half-way",
    BudgetRestarts: "the budget of a long call begins when it is whole",
    CancelUnsaid: "servers are not told that a call was given up, nor that another one was faster",
    RepeatableEverywhere: "a service that runs each call once takes those that may run elsewhere, too",
    OnceRepeated: "a call that runs once goes to the next server though it may have run",
    HedgesUnbounded: "of a slow service every call is hedged",
    RoomForOne: "a service that hangs takes all the room that its caller has at a server",
    // From here on of the mesh: see `of_mesh`.
    RingSkipped: "who is gone from a ring is not replaced by the next in it",
    BothWait: "of two members that can be dialled each waits for the other",
    NearOnly: "only links of a short round trip are kept",
    HalvesForget: "silent members are never tried again",
    LinkLeaks: "links that neither end wants are kept",
    DisconnectBlamed: "whom an application disconnects asks ever more rarely, as if all others were full",
    OneSided: "a link counts though only one end names it",
    NotesForgotten: "who gets an issuer's news from others is not told what there is",
    NoCompare: "neighbours that meet do not compare what they know",
    OlderNoteWins: "a note that comes late takes the place of a newer one",
    OfferOutlives: "what a neighbour offered counts when it is gone",
    UrgentPruned: "even what is urgent is only noted to who gets it from others",
    LostForGood: "what went with an old `node` of its issuer is not looked for when a newer one comes",
    WaitingLeaks: "what waited for the `node` of its issuer takes room for ever",
    TagsLapse: "a node says again who it is, and not what it can do",
    GhostShown: "nodes are found that cannot be reached",
    PartMerged: "what one part of a node says takes the place of what the others say",
    TagLeft: "a node is found by what it says no more",
    NumberRounded: "numbers that cannot be kept exactly are cut",
    QuotaShared: "what one node says leaves less room for the others",
    KeptShown: "what is kept to a name is shown to whoever bears any",
    SummaryLeaks: "the summary of a subnet has what is not for everybody, too",
    GatewayLoops: "a gateway tells of nodes that it only reaches by what another one told it",
    VoidStays: "what is revoked in one subnet is not heard of in others",
    NameUnproven: "a gateway believes whoever asks it which names he bears",
    CompleteLies: "an answer of a gateway that has no room for all says that it is whole",
    LentTwice: "an event that is lent again stays among those that wait",
    AsideSilent: "an event at which five have failed is not put aside, and nobody hears of it",
    SixthTry: "an event at which five have failed is lent once more",
    DoneComesBack: "an event that is done waits for the next reader of its group",
    HeldForEver: "what a reader of a group has begun stays its own when it is gone, or silent",
    TakeUnchecked: "who reads in a group is not asked whether it may",
    HopsIgnored: "whoever has a grant may pass it on",
    WithinIgnored: "who asks for a whole pattern is not asked by the guards within it",
    IssuedStays: "what a node granted before it was revoked holds again below its next grant",
    DatedStays: "voids that are dated after the revocation of the grant that they bring stay, however many",
    GuardUnchecked: "a service runs the calls of whoever asks, whatever guards its name",
    // From here on of the log: see `of_log`.
    LogUnsynced: "a log calls durable what was written and not synced",
    LogFailureIgnored: "a log calls durable what the disk did not take",
    LogReceiptEarly: "who appends is told that it is durable when it is in memory",
    LogForgotten: "a log that is opened again calls durable what a failed sync forgot",
    LogDamageEnds: "a log takes damage for its torn end",
    LogMarksLeft: "a new file of a log does not repeat the marks",
    LogHoldIgnored: "a log removes files that somebody holds",
    KeptEarly: "who writes to a durable name is told that events are kept when they are in memory",
    WritersForgotten: "who keeps a durable name forgets with its power how far its writers were",
    JobsForgotten: "who keeps a durable name forgets with its power which jobs are done",
    // From here on of folds: see `of_fold`.
    FoldEarly: "a fold says that it has a record before it does",
    FoldRepeats: "a fold that goes on from a snapshot applies the last record of it again",
    FoldSkipBlocks: "who waits for a record behind a skipped one waits for ever",
    FoldGapIgnored: "a fold goes on without records that it needs",
    FoldSnapshotAhead: "a snapshot counts records that are not durable yet",
    FoldRemovalUntold: "who watches a table is not told that a row was removed",
    // From here on of the exchange: see `of_exchange`.
    ChunkUnchecked: "a chunk counts whatever its hash is",
    ShelfTrusted: "what lies on the disk already counts whatever its hash is",
    WantsForgotten: "what was wanted of who is gone is waited for",
    LateCounts: "what comes late counts as sent by who was asked after that",
    BlobUnguarded: "who knows a blob's name gets it, whatever guards it",
    SkippedGiven: "who left out a part of a blob says that it has all",
    // From here on of replicated logs: see `of_replica`.
    GrantUnsynced: "a replica says that it votes before its disk knows it",
    CopyUnsynced: "a replica says that it has records before its disk has them",
    PlaceIgnored: "a replica takes records though it lacks what is before them",
    OldTermCounted: "records of an earlier term are committed because a majority has them",
    WipedVotes: "a node that lost its files votes as if it had them",
    LearnerCounted: "copies that only learn count for the majority",
    HandOverStays: "a leader whose successor does not come takes no records any more",
    MatchedStays: "a follower takes the records that it had in common with one leader for those of the next",
    LongestWins: "a replica votes for a longer log, though that ends in an earlier term",
    CommitUnmatched: "a follower commits as far as its leader has, also records that the leader does not have",
    ReadUnchecked: "a leader answers a read without asking whether it still leads",
    ReadEarly: "a leader answers a read before it knows what earlier leaders have committed",
    EchoReused: "what a voter has said before a read came counts for it",
    // From here on of what members of such logs append: see `of_writers`.
    SubmittedTwice: "a leader appends again what a writer sends again over a new link",
    SubmittedEarly: "a writer turns to a new leader before it knows what the old one committed",
    // From here on of what they keep on their disks: see `of_upkeep`.
    TrimmedAlone: "a copy removes records because it has a snapshot of them, and nobody else",
    BaseBare: "a copy begins behind records that are gone, and counts before it has the snapshots",
    ForgetfulVotes: "a copy whose files have lost their end votes as if they had not",
    NoReserve: "records take the room that the snapshot needs without which they cannot be removed",
    // From here on of what stands between a replica and its files, lanes and callers: see `of_copies`.
    WrittenEarly: "a replica takes the first answer of its disk for the last",
    OlderForgotten: "a copy relies on what a failed sync forgot, if an empty file follows it",
    ReplacedStay: "records that a leader replaced stay in memory",
    LeaderDoubted: "a replica that hears its leader tells another one that it would vote for it",
    DeadStays: "a voter loses its vote only while it is heard",
    ChangedEarly: "a change of the voters is confirmed before it is committed",
    ChangesAtOnce: "a leader changes the members before a record of its term is committed",
    TooFewStay: "a voter loses its vote though no majority of the others is there",
    LendsForEver: "a leader keeps its snapshots for a member that has long caught up",
    SnapshotGoesFirst: "a snapshot is removed before the next one is written",
    NumberKept: "a log that is recovered keeps its number",
    LostTooFar: "a voter that lacks the first of some damaged records counts as lacking them all",
    ForgottenInUse: "a fold is forgotten though another member has it open",
    RefusalLapses: "the refusal of a voter counts only while that is heard",
    OpenedEarly: "a copy opens before it knows how far its readers had come",
    FullStays: "a replica whose disk was full never tries again",
    LinkIgnored: "a writer does not send again what was lost with a link",
    OpeningsMixed: "a leader takes what a writer appends after opening anew for what it has already",
    ConditionStale: "a condition is judged by what is committed, not by what is appended",
    ConditionSwallowed: "a record with a condition goes with the records before it, which have none",
    LatestLocal: "the latest record is the last one that this node has",
    FoundedAlone: "a named voter founds a log without the others",
    SilenceStays: "a node that was silent when its association ended is silent in the next one",
    // These take a drill: see `of_drills`.
    OldestUntold: "a reader from the oldest record hears nothing of later ones that are removed before it reads",
    SubmittedBehind: "a copy submits records while it makes up for others that are gone",
    FirstForgotten: "a copy knows only until it restarts that the first records, which it has removed, were none for readers",
    SealedOnce: "a copy never notes that its last records are committed, if it hears that after a second of rest",
    MostStays: "elections get no more than the time that was set, though none can end within that",
    SlowLeads: "a leader stays though its disk is much slower than the log",
    PreferRestarts: "the wait for the preferred voter begins anew each time that somebody names it",
    MemoryTrusted: "a new state needs no snapshot of removed records which it has found in memory",
    CallersHold: "calls of other nodes keep a log open that its program has dropped",
    SuccessorOvertaken: "a leader takes records again while its successor writes its vote",
    CandidateImpatient: "a candidate gives up while it writes its own vote",
    JamUnseen: "a voter whose disk hangs counts as one that could end a jam",
    CopyUntold: "members do not tell each other which copies they have",
    GoneAtOnce: "a voter that has had the wrong folder loses its vote though the others cannot write",
    EachFileNoted: "each file that is removed takes a commit, and no ACK leaves meanwhile",
    EachWriteTold: "each write of a commit is told to every follower, and answered",
    LostUnreported: "a voter that has lost its copy stays listed while it fetches snapshots",
    OldListTrusted: "a follower that lags says that voters have lost their copies, as its old list has others",
    SentAgain: "a copy that takes the place of an emptier one is sent all records that this one lacked",
    PledgeMoves: "a node that is pledged to one founder goes over to a better one",
    ArchiveUnmissed: "voters are changed without a word though only a former one has the old records",
    UnmadeIgnored: "a new voter lacks no snapshot as long as nobody has made it",
    OneDiskTrusted: "a new state opens as soon as its own member has a snapshot of the records that all have removed",
    DamageEndsSearch: "a new archive does without all that an old one has behind a damaged record",
    GapEndsSearch: "a new archive does without all that an old one has, unless that has the first record",
    WordForgotten: "founders stop waiting for a copy without a tag as soon as its node is shut down",
    ArchiveOutrun: "a leader trims records that are still on their way to a member that keeps everything",
    OpenedUnasked: "a copy believes a leader that has been replaced how far it had shown its records",
    AcksBehindAppends: "a member's answers to the leader wait behind its own appends",
    ReadsUnwatched: "a leader stays though its disk hangs in a read for a follower",
    TermsPileUp: "terms follow each other without end of which no disk says that they are committed",
    VoteOvertaken: "a voter that still writes its vote lets one with a faster disk begin the next election",
    VotesDropped: "a candidate that has run out of patience does not count the votes that still come",
    OpeningsPileUp: "a leader appends what each new opening of a member submits, though nothing is committed",
    LearnerAwaited: "a voter that has missed records goes on only when it has a snapshot which a learner alone holds",
    HoleForgotten: "a new voter that has got past a lost record does not say that it lacks the snapshot with that",
    FirstFileKept: "a copy whose first file is emptied takes the snapshots beside that into another log",
    VotedTwice: "a voter gives its vote to each candidate of a term",
    SnapshotUnawaited: "a change of the voters is done though the new ones lack a snapshot",
    OwnDiskTrusted: "a leader counts on its own disk when it takes the vote of another member",
    CaughtUpOnce: "a leader counts on a voter that had caught up, and has said since that it cannot write",
    GrantUntold: "a member is not told that its wish was granted, and says it again over a later one",
    OverEarly: "a leader gives up as soon as its successor has a later term, before that can call for votes",
    WishUnfenced: "a leader carries out a wish that may be older than one which it has granted",
    WishOutlasts: "a leader carries out a wish that was said in an earlier term of its own",
    GrantUnchecked: "a leader grants a wish before a majority has the list, and has said that it still leads",
    LeadUnfenced: "a leader grants a wish without a record, though the successor of a hand-over in vain may still stand",
    CandidateUnheard: "a voter that hears of a hand-over only from the old leader stands at once",
    InboxOverflows: "a log that is a thousand messages behind ends all its links",
    VoteDoubted: "a voter would grant another election before the winner of its vote can be heard",
    PullAwaitedAnew: "a new archive waits under each leader anew for a member that does not answer",
    PullsInTurn: "a new archive asks for the next records only when the last ones have come",
    DamageWaits: "a copy asks for damaged records only when it has all before a base",
    TurnEndsInLine: "a member's turn for damaged records ends while it answers the questions before that one",
    PageReadAgain: "a member reads a page anew for each answer that it takes from it",
    FarthestAsked: "a copy fetches records from the first member that has them, however far that is",
    PatienceForgotten: "after each commit, leaders wait too little again for disks that are still slow",
    JamUncompared: "a leader counts its records as committed when a full voter gives it as many, though they are others",
    TermLags: "a disk says that records are committed, and lacks the term in which the copy has learnt that",
    LeaderBelieved: "a member trims by the folds of its leader, though that has not heard which the voters have",
    BlankVotes: "members that do not know of a fold become a majority of the voters",
    ShelfAwaited: "the disk of one log hangs, and the snapshots of all others wait for it",
    BlankChosen: "a member is chosen to vote that cannot note the folds, and keeps that place",
    OldCopiesAwaited: "a full voter makes no room for its vote, as another one has a new copy since it was away",
    BlankLeads: "a leader that cannot note a fold stays, and a follower that lags fills its disk",
    OldNoteWins: "a copy whose files are lost does not know any more that a fold was opened again",
    OldEntryCounts: "a fold opens again on the word of a voter that has not heard that it was forgotten",
    FetchHidesNote: "a member that fetches a snapshot does not hear that its fold is forgotten",
    NoteDropsSnapshot: "a member that hears that a fold was opened again gives up its older snapshot",
    LateMemberUnasked: "a fold is forgotten without waiting for a member with which there is no link yet",
    OldVotersForget: "a member that lags forgets a fold with a majority of voters that have been replaced",
    DoomedReturns: "a forgotten fold comes back before its member knows what the leader has removed",
    ForgottenFromMemory: "`forget_fold` says `Ok` for a fold of which its member has not heard yet",
    FullVoterUncounted: "no fold is forgotten with the help of a voter that has had no room for the newest list of members",
    OldStatesPart: "members that open a forgotten fold again each go on from where they had closed it",
    ForgottenGivesNone: "a member that computes a forgotten fold again tells others that it has no state",
    RefusalMeansNo: "a member whose disk refuses a snapshot once tells others that it has no state",
    LagMeansNo: "a member that catches up tells others that it has no state",
    PauseEndsWait: "each second without records ends the wait for a member that misses all snapshots",
    IdleFoldCounts: "a leader keeps no snapshots for a new member if a fold has not been computed for long",
    PatienceAnew: "a state waits two minutes for a member that lags at each record that is lost",
    AbsenceCounts: "the time that a member has to give its state runs out while it is away",
    OwnFolderFirst: "a member gives no state to others while it cannot write its own snapshot of that",
    HangingIsFree: "a state waits for a member whose disk hangs at each record that is lost",
    BreakMeansNo: "a member that restarts while it is waited for has no time to open its state again",
    BlipMeansNo: "a short cut ends the wait for the state of another member",
    UnfitUnreadable: "a voter says that it should not lead in a message that the leader cannot read",
    StuckAwaited: "snapshots are held back without end for a member that gets nowhere",
    LaterLossRefuses: "a state that waits for one lost record tells others that it does not have an earlier one",
    UpdateTakesAny: "an updated state gives up its records for any snapshot of its version",
    BreakRenews: "snapshots are held back without end for a member that has no room for one, and keeps trying",
    RetryIsHeadway: "a member says that it gets on when it writes the same part of a snapshot again and again",
    StaleRewritten: "a fetch begins by writing again all that is left of another snapshot",
    OnePlaceCounts: "a fetch leaves out a chunk that an earlier one has left at only some of its places",
    VersionLeftOut: "a member that leaves a version out keeps its gaps beside a whole snapshot of that version",
    StaleWeighed: "an updated member goes by the old snapshot on its own disk, while the others hold that of the update",
    StaleFinal: "a state does without trimmed records as the snapshot on its disk is of a program long gone",
    AheadIsNone: "a state hears that there is no snapshot, as its copy has not caught up with that",
    UpdateOvertaken: "an update passes on no snapshot, if the last one of an old program has overtaken its first",
    RefusedTagTrusted: "a node founds a log by number though it has no tag left to tell of that",
    WitnessHidesCopy: "a witness whose tag is missing lets others found a log of which it has a copy",
    RecoveredBesideMajority: "an order recovers a log whose voters are all there, as their disks keep them from electing",
    EndUnsaid: "a member does not tell a bus where its events are, which then misses them at one that lags",
    NearestOnly: "a bus is not built while its nearest member does not answer",
    KindsMixed: "a channel opens on a log while another member serves its name to buses",
    OpeningRead: "a bus on a member reads a name there that has not read its log yet",
    CursorRoams: "a reader whose cursor is ahead of all members takes its bus from one to the next",
    RefusalStays: "a bus stays with a member whose own guard refuses it, though others would serve it",
    FailureOutlasts: "a bus passes over a near member that has failed it long ago",
    FetchesOverlap: "a fetch that was given up writes into the snapshot that the next one has fetched",
    ReaderRevives: "a snapshot is removed while it is still read for another member, which leaves an empty file of its name",
    LearnerUnasked: "a copy that has just opened calls a damaged record lost before its learners have connected",
    LossPassedOn: "a member gives up the records of a state as its leader has lost them, though another voter has them",
    LostIsTrimmed: "a copy that trims takes lost files for ones that it has removed, though a state needs their records",
    TrimmedIsLost: "a copy takes files for lost that it has removed just before it was killed, and so has members wait for their records",
    EarlierWithheld: "records that an archive has from before a gap mend no other copy, and are not mended",
    LearnerStalls: "a learner that is heard, and never gives a damaged record, holds up its readers for ever",
    LearnerHurried: "a learner that connects late has no time left to give a damaged record",
    LearnerTimedAnew: "the time of a learner begins anew with each reader, so those that give up sooner wait for ever",
    StandInHides: "the empty file that stands in for lost ones hides them when they are put back",
    NoteGoesFirst: "an opening that fails for lost records spoils the note without which they cannot be put back",
    SnapshotsUnseen: "an empty log is founded in a folder that has only snapshots left, and removes those",
    PatchesPileUp: "a reader that goes backwards through damaged records has each of them stored many times",
    StandInCounts: "a copy that knows of lost files counts as whole, for `members` and for a recovery",
    SweptEarly: "a copy without records removes its snapshots as it meets a reader that was long away, and no leader",
    StandInUnhides: "a file that is put back beside a stand-in shows records that were replaced",
    SweptLate: "a copy without records keeps its old snapshots, though it needs their room to begin anew",
    WaitingIsWhole: "a recovery takes a state for whole that waits for the records of lost files",
    LevelLeft: "a recovery leaves a state behind whose snapshot ends with the records of its copy",
    SkippedUntold: "a caller without a copy is not told which records a snapshot lacks",
    NeverHealed: "a state stays without records though another member has one with them open",
    HealedAtCost: "a state gives up a record that was lost after the snapshot from which it heals",
    HealedUnheld: "a copy trims the records behind the snapshot that its state fetches to heal",
    HealingFills: "a full copy keeps its records for as long as its state fetches another one",
    HealedUnwatched: "a watch does not notice that its state has healed",
    HealedOnce: "a state that has healed goes on from its short snapshot, if that goes as far",
    HealedByRefusals: "a state gives up records that another version has refused, to heal",
    HealingUnkept: "a panic undoes a healing that is not on the disk yet",
    HealedHastily: "a state is fetched again for each record that cannot be read",
    TieByHash: "a short snapshot stays the one that is passed on, beside a whole one of the same position",
    WithheldWhenFull: "a full member trims nothing for as long as its state fetches another one",
    DelayIsWorse: "a state gives up on a whole snapshot as a record behind that is late",
    OpenedShort: "a state opens without records that another member would give it at once",
    ShortPassedOn: "the snapshot of a short state replaces one that it could heal from",
    WeighedUnheld: "a copy trims the records of an updated state while that chooses between two snapshots",
    AheadPassedOver: "an updated state keeps its gaps if its copy has not caught up with the snapshot that has those records",
    OldLossesUntold: "an updated state gets no snapshot from a member that lacks a record which it lacks itself",
    ResumingUntold: "a member is not waited for while it goes through what an earlier fetch has left",
    FullCopyAwaited: "an updated state waits for a copy that has no room before the next state is opened",
    RefusalsInherited: "a state gives up a record that only a version which its member has left out refuses",
    BadPartStops: "no snapshot is fetched while what an earlier fetch has left cannot be read",
    LearnerVetoes: "an update is never taken back beside a learner that cannot check its snapshots",
    StaleFileCounts: "a state that is opened again is judged by its older file, of the version before",
    DoubtCosts: "an updated state keeps its gaps for the sake of a record that it has never had",
    MergedRetried: "each opening computes a state again that has forgotten which records it could not read",
    RunCountsOne: "a condition holds that names a record amid the last call",
    RightOutlasted: "an order that waits is carried out after its right has ended",
    ClientsWitness: "nodes without a directory take the places of the witnesses of a founding",
    LeaseEndsFetch: "a leader gives up its own fetch each second minute for a member that hangs",
    UnreadUncounted: "a state gives up records that it can read for one that is lost",
    BystanderAsked: "a state waits for the disk of a member that does not compute it",
    QueuedLeaks: "records that are replaced while they wait for the disk still count as waiting",
    OwnerStays: "a copy that is restored from the backup of another node stays that one's",
    UnknownDecides: "a barrier is over though nobody knows what has become of its record",
    LastRecordDropped: "a call with one record too many loses that, and says `Ok`",
    ChangesPerTable: "a watch does not notice a change of a table that has come by a snapshot",
    HeadwayUntold: "a member that takes over a minute to fetch a snapshot is not waited for",
    WaitsMixed: "a state that lacks trimmed records and one that lacks damaged ones wait for each other",
    VersionBehindDisk: "an update is not taken back while the disk of any member hangs",
    FutureAwaited: "a state waits two minutes for members to reach a position that the log does not have",
    UpdateHeldBack: "an update is not taken back while a member is waited for that hangs",
    OneAttemptKept: "records wait again and again while two voters are to lead that take none",
    HoldOutlasts: "a member whose program has ended with a fold open keeps records for it, though it is forgotten",
    ReopenedAlone: "an opening that is given up at a member which is cut off undoes a later forgetting",
    ForgottenAlone: "`forget_fold` ends before another member has noted it",
    EndingSkipped: "a fold is forgotten before a majority has noted that it ends",
    NeedUnnoted: "a new voter counts as having a fold that it has not noted, as long as nobody has made a snapshot",
    FolderUnread: "a change of the voters is done while a member still reads which folds it has",
    GapEchoes: "two copies that lag pass the gap of a lost one to and fro",
    WishesFlood: "a member says all its wishes at once, however many there are",
    WishesPileUp: "a member goes on saying its wishes to a leader that it does not hear",
    LeaverPassedOver: "a leader that cannot feed the new voters hands over to none of those that are to go",
    SilenceForgotten: "a new archive waits at each BASE anew for a member that does not answer",
    LacksTrusted: "a voter that does not hear the only holder of a state counts as having it",
    BlankCounted: "a voter that is back, and has not heard of a fold yet, counts as having its state",
    TermUntold: "a learner that hears of a later term does not tell its leader, which waits for its answer",
    NoHeir: "a voter that is to go, and is still needed, gets no vote back when it has lost its files",
    JamUntaught: "a leader that can commit nothing does not learn from full voters what is committed",
    NoteOutlasts: "the note of a member that hands out no jobs any more still counts, so those that are done come again",
    // The last of them take an operator: see `of_procedures`.
    PauseUnnoted: "a job is said to be put off before its replicated log has that",
    LineageUntold: "copies compare only the terms of their records, not who has written them",
    DropoutAwaited: "a learner that was chosen for a vote is waited for though it has gone",
    RenewalBlank: "a copy that is being recovered or restored counts as none, and a log is founded beside it",
    StrayServes: "a machine that was put back serves its own events in the name of the log",
    AnchorIgnored: "a reader that comes from another history of a log goes on at the same position",
    VoteEarly: "a new member votes as soon as it has the records that were there when it came",
    AskedOnce: "a member that lacks one record is not asked for later ones",
    // From here on of the plane that joins the machines of the mesh: see `of_plane`.
    DeadLinksNamed: "a node goes on naming links that are gone",
    ClockTrusted: "a node goes by its own clock, however far that is from all others",
    TimeFollowed: "a node goes by the time that most neighbours tell, and not by its own",
    LivesMixed: "a node does not take back what an earlier life of it said",
    MeshUnbound: "what is signed for one mesh counts in all",
    KeyUnsigned: "the key of a statement is not signed",
    OldWins: "what somebody said before takes the place of what it says now",
    HashUnchecked: "a statement counts as checked if another one of its slot and time was",
    TurnKept: "who keeps an answer is not told that something was revoked",
    MemberStays: "who may not be in the mesh any more stays connected",
    BackWrong: "of several relays only the last one is noted for the way back",
    NickTaken: "nicks are so short that several nodes have the same",
    StaysRelayed: "who is reached over others is not looked for at its addresses again",
    OpenRelay: "a node passes on what others send each other though it was told not to",
    LeavesPassed: "ways lead over nodes that say that they do not relay",
    NickStays: "the nick of a peer that is gone leads to whoever has its place",
    // From here on of channels, and of the grants by which they are read: see `of_channels`.
    LeafOnly: "of a grant that was passed on only the last part has to give the right",
    WiderChild: "who passes on a grant may give more names than it has",
    ShownUnsigned: "what a peer shows counts though nobody signed it",
    AnswerKept: "an answer counts as long as its reader reads on, whoever was revoked since",
    PlaceUnchecked: "who reads on from a place is served before it is asked whether it may",
    GapUntold: "a reader is not told what gave way before it",
    LastTrimmed: "the newest event of a name gives way with the others",
    BatchTorn: "what is sent together comes in the wrong order",
    NamesMixed: "who reads one name of a channel is sent all others, too",
    // From here on of daemons: tests of their cell find them.
    EmitsEarly: "what a daemon says leaves before it is committed",
    CursorRunsAhead: "what waits for a daemon counts as handled",
    PanicKeepsState: "what a daemon's code did before it panicked stays",
    OutboxRenumbers: "a daemon that starts again says the same under new numbers",
    TimerLost: "a timer that is due while other events are handled never rings",
    // From here on of those with a standby: see `of_standby`.
    PairPromotes: "a lost voter goes though nobody takes its place, and two are left to take over from each other",
    TermReused: "who takes over a daemon has the epoch of the leader before",
    OldHeard: "what a leader commits counts though another one has taken over",
    LifeReused: "a daemon that was taken over numbers what it says from 1 again",
    CallCountsTwice: "a call that is made again at another member runs again",
    // From here on of how one of them takes over: see `of_promotion`.
    LateLeadCounts: "a leader takes over though one of a later term has done so",
    TakesOverAnew: "who takes over a daemon begins with its first image",
    StartGoesOn: "a step counts of which a stop has cut out some records",
    // Of forks: the scenario `daemons` finds it.
    ForkRootless: "a fork names the image of its parent, and begins without it",
    // Of the rights that a host lends: see `of_loans`.
    TermsUnchecked: "the terms of a daemon count though they are not those that were signed",
    PatronAskedOnce: "a host does not ask again whether the patron of a daemon has its rights",
    GuestLetIn: "a publisher gives a guest all that its host may read",
    // From here on of their hand-over: see `of_moves`.
    OldRoot: "a daemon is given away with an image that was ready before it froze",
    FrozenRuns: "a daemon goes on while its last image travels",
    LiveWhenReady: "a node runs a daemon as soon as it has its image",
    SentUnsynced: "a node tells another that it owns a daemon before its own disk knows it",
    StartsGiven: "a node that restarts runs a daemon which it has given away",
    ForgetsEarly: "a node forgets a daemon before its new owner runs it",
    TakenTwice: "a node takes a daemon again by a statement that it has used",
    ForksMixed: "a node takes another copy of a daemon for its own, if that has moved as often",
    ForcedTwice: "a node takes a daemon back by a force that it has used",
    ForceUnheard: "a node runs a daemon on though it was shown a force",
    UnknownIsFree: "a node that does not say how much it has free counts as empty",
    ReserveLost: "a host takes a daemon, and does not note what that needs",
    AllChooseOne: "of hosts that are equally free all choose the same",
    SiblingBeside: "a replica goes to the zone of another one though other zones have room",
    MemoryIgnored: "a node takes a daemon that was given to it before it lost its memory",
}

impl Bug {
    /// Whether it is one of the event bus.
    pub const fn of_bus(self) -> bool {
        self as u16 >= Self::DedupGapSeen as u16 && !self.of_calls() && !self.of_mesh()
    }

    /// Whether it is one of calls.
    pub const fn of_calls(self) -> bool {
        self as u16 >= Self::LifeIgnored as u16 && !self.of_mesh()
    }

    /// Whether it is one of the mesh, of logs, their replicas or the exchange. Tests of their machines find them, but for those of the
    /// plane and of channels.
    pub const fn of_mesh(self) -> bool {
        self as u16 >= Self::RingSkipped as u16
    }

    /// Whether it is one of subnets that a few nodes and one gateway can show. The others take a second gateway, a thousand nodes, or a
    /// look into a summary.
    pub const fn of_subnets(self) -> bool {
        matches!(self, Self::KeptShown | Self::VoidStays | Self::NameUnproven)
    }

    /// Whether it is one of groups of readers.
    pub const fn of_jobs(self) -> bool {
        self as u16 >= Self::LentTwice as u16 && self as u16 <= Self::TakeUnchecked as u16
    }

    /// Whether it is one of the log.
    pub const fn of_log(self) -> bool {
        self as u16 >= Self::LogUnsynced as u16 && (self as u16) < Self::FoldEarly as u16
    }

    /// Whether it is one of folds.
    pub const fn of_fold(self) -> bool {
        self as u16 >= Self::FoldEarly as u16 && (self as u16) < Self::ChunkUnchecked as u16
    }

    /// Whether it is one of the exchange.
    pub const fn of_exchange(self) -> bool {
        self as u16 >= Self::ChunkUnchecked as u16 && (self as u16) < Self::GrantUnsynced as u16
    }

    /// Whether it is one of replicated logs.
    pub const fn of_replica(self) -> bool {
        self as u16 >= Self::GrantUnsynced as u16 && (self as u16) < Self::SubmittedTwice as u16
    }

    /// Whether it is one of how records get to the leader of a replicated log.
    pub const fn of_writers(self) -> bool {
        self as u16 >= Self::SubmittedTwice as u16 && (self as u16) < Self::TrimmedAlone as u16
    }

    /// Whether it is one of what the copies of a replicated log keep on their disks.
    pub const fn of_upkeep(self) -> bool {
        self as u16 >= Self::TrimmedAlone as u16 && (self as u16) < Self::WrittenEarly as u16
    }

    /// Whether it is one of what stands between a replica and its files, lanes and callers.
    pub const fn of_copies(self) -> bool {
        self as u16 >= Self::WrittenEarly as u16 && (self as u16) < Self::DeadLinksNamed as u16
    }

    /// Whether it is one of those that only a drill of the simulator shows.
    pub const fn of_drills(self) -> bool {
        self as u16 >= Self::OldestUntold as u16 && (self as u16) < Self::PauseUnnoted as u16
    }

    /// Whether it is one of those that only an operator's work on a log shows.
    pub const fn of_procedures(self) -> bool {
        self.of_copies() && self as u16 >= Self::PauseUnnoted as u16
    }

    /// Whether it is one of the mesh that only whole nodes show.
    pub const fn of_plane(self) -> bool {
        self as u16 >= Self::DeadLinksNamed as u16 && (self as u16) < Self::LeafOnly as u16
    }

    /// Whether it is one of channels, and of who may read them.
    pub const fn of_channels(self) -> bool {
        self as u16 >= Self::LeafOnly as u16 && !self.of_daemons()
    }

    /// Whether it is one of daemons.
    pub const fn of_daemons(self) -> bool {
        self as u16 >= Self::EmitsEarly as u16
    }

    /// Whether it is one of their cell.
    pub const fn of_cells(self) -> bool {
        self.of_daemons() && (self as u16) < Self::PairPromotes as u16
    }

    /// Whether it is one of how a standby takes over. `PairPromotes` is one of who may.
    pub const fn of_promotion(self) -> bool {
        self as u16 >= Self::TermReused as u16 && self as u16 <= Self::StartGoesOn as u16
    }

    /// Whether it is one of daemons with a standby.
    pub const fn of_standby(self) -> bool {
        self as u16 >= Self::PairPromotes as u16 && self as u16 <= Self::CallCountsTwice as u16
    }

    /// Whether it is one of the rights that a host lends to a daemon.
    pub const fn of_loans(self) -> bool {
        matches!(self, Self::TermsUnchecked | Self::PatronAskedOnce | Self::GuestLetIn)
    }

    /// Whether it is one of how daemons move.
    pub const fn of_moves(self) -> bool {
        self as u16 >= Self::OldRoot as u16 && self as u16 <= Self::MemoryIgnored as u16
    }

    /// Whether it is one of those, and of where they move to.
    pub const fn of_placement(self) -> bool {
        self as u16 >= Self::UnknownIsFree as u16 && self as u16 <= Self::SiblingBeside as u16
    }
}

static CHOSEN: AtomicU16 = AtomicU16::new(0);

/// From now on, in this process.
pub fn choose(bug: Bug) {
    CHOSEN.store(bug as u16, Ordering::Relaxed);
}

/// Whether this bug is to happen.
pub fn is(bug: Bug) -> bool {
    CHOSEN.load(Ordering::Relaxed) == bug as u16
}
