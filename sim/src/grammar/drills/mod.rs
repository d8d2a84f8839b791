//! Drills, which are most seeds of the scenario `rush`: each goes straight to one case that `docs/REPLICATION.md` describes, and that random
//! faults hardly ever bring about. Nothing else happens meanwhile, so a drill is cheap, and knows how each call has to end.
//!
//! The seed draws the ids, the times of links and disks, who leads, and whether a member that stops closes its log, is killed or loses its power.

mod again;
mod appends;
mod backups;
mod calls;
mod copies;
mod crew;
mod damage;
mod database;
mod deposed;
mod edges;
mod events;
mod founding;
mod gaps;
mod healing;
mod latest;
mod leaders;
mod learners;
mod limits;
mod orders;
mod outdated;
mod patience;
mod readers;
mod remains;
mod reopened;
mod returns;
mod rivals;
mod rollout;
mod room;
mod shift;
mod spoiled;
mod stale;
mod stalls;
mod standby;
mod states;
mod stock;
mod stuck;
mod sweeps;
mod takeovers;
mod tally;
mod trimmed;
mod twice;
mod unaware;
mod updates;
mod verify;
mod walks;

use crate::grammar::replicas::promises;
use crate::run::Failure;
use crate::sometimes;
use crate::world::World;
use crew::{Crew, DESK, Outcome};

type Drill = fn(&mut Crew) -> Outcome;

/// Its two seeds take more than a second of a processor, where most take a quarter. A campaign comes to those last.
const SLOW: bool = true;

/// Each with what it is about, where it is written, and whether it is [`SLOW`].
macro_rules! drills {
    ($(($name:literal, $drill:path $(, $is_slow:ident)? $(,)?),)+) => {
        &[$(($name, stringify!($drill), $drill, false $(|| $is_slow)?)),+]
    };
}

const ALL: &[(&str, &str, Drill, bool)] = drills![
    ("a log is opened with settings that cannot be", founding::bad_settings),
    ("founders hear of an old copy", founding::old_copy),
    ("half of the mesh is dead at a founding", founding::half),
    ("more nodes open a new log than are to vote", founding::at_once),
    ("a reader comes before the log", founding::reader),
    ("members come from other zones", founding::zones),
    ("the only voter loses files", copies::only_voter),
    ("a member has the folder of another", copies::foreign),
    ("a copy is recovered without need", copies::mistake),
    ("a copy has a snapshot that is ahead of its records", copies::snapshot_ahead),
    ("a voter comes back empty while nobody leads", copies::lost_vote),
    ("one snapshot is ahead of the records that another state needs", copies::torn_between),
    ("the vote of the only voter is damaged", copies::damaged_vote),
    ("a disk is full, hangs, and fails", stalls::of_disk),
    ("a leader is gone, or cannot read a record", stalls::of_leader),
    ("a log is closed while its disk hangs", stalls::closed_hanging),
    ("the leader of patient members stands still", stalls::silence),
    ("a record is too large, or looks like events", appends::refused),
    ("4 MiB wait for a majority", appends::piled_up),
    ("an append is repeated behind records that are gone", appends::old_name),
    ("a reader of typed records begins at the end", appends::typed),
    ("members trim only when their disks are full", room::small_disks),
    ("disks fill while the member with the state is away", room::jam),
    ("the disk of a leader fills", room::full_leader),
    ("two families share a log", states::families),
    ("nobody computes a state any more", states::forgotten),
    ("one member computes a state no more", states::given_up),
    ("a state panics at a record", states::panics),
    ("a caller fetches a large snapshot", states::fetched),
    ("a state is opened at a member that is cut off", states::opened_alone),
    ("a state is watched, and appended to", states::calls),
    ("some members go back to a program without `migrate`", updates::some_go_back),
    ("all members go back to the old program", updates::all_go_back),
    ("new records come before all are updated", updates::early_records),
    ("an update finds skipped records in the log", updates::made_up_from_the_log),
    ("the only updated member is away", updates::updated_is_away),
    ("the only old member is away", updates::old_is_away),
    ("an update ends that has read more than the old program", updates::unread_stays),
    ("a channel goes on from a checkpoint", events::checkpoint),
    ("a channel is first opened on a log that has trimmed", events::late),
    ("a name is opened on the wrong log", events::refused),
    ("a channel goes on in a recovered log", events::recovered),
    ("a channel is dropped with events on their way", events::dropped),
    ("all voters lose a record", damage::lost),
    ("only a state still has a record", damage::inherited),
    ("only a voter that is away still has a record", damage::awaited),
    ("snapshots are damaged unnoticed", damage::snapshots),
    ("snapshots cannot be read", damage::unreadable),
    ("snapshots cannot be written", damage::unwritable),
    ("a backup is opened without `restore`", damage::put_back),
    ("a state is first opened where the records still are", states::late),
    ("an update leaves states different", updates::compared),
    ("a member has no handle for its next file", room::no_handle),
    ("an archive misses records again and again", returns::archive),
    ("a watched state goes on from a snapshot, and nothing follows", returns::watched),
    ("a leader has only voters that cannot write", stalls::of_voters),
    ("a member forgets a state of whose use it has not heard", states::forgotten_unawares),
    ("a new state has to do without other records on each member", states::uneven),
    ("one disk is missing for a majority", edges::majority),
    ("a member lacks more than one message takes", edges::backlog),
    ("several files of records are committed at once", edges::burst),
    ("named founders have heard of a copy", founding::named),
    ("two snapshots are ahead of the records, and of each other", copies::both_ahead),
    ("the only voter in reach that knew of a state loses its snapshots", damage::folder_lost),
    ("records are replaced while a disk still writes them", returns::replaced),
    ("a state is computed anew on an archive with a gap", returns::across_gap),
    ("a region fails that has more zones than the others", founding::regions),
    ("a database is closed amid changes of all kinds", database::closed),
    ("a member loses its right while its lanes are open", outdated::right),
    ("the answer to a batch of events is lost with its member", outdated::batch),
    ("a member asks for the latest while its own record waits for its disk", outdated::record),
    ("a copy with a damaged snapshot is to be recovered", remains::damaged),
    ("a copy is to be recovered that has fetched one of two snapshots", remains::halfway),
    ("a state was forgotten behind the end of a recovered copy", remains::forgotten),
    ("new nodes come while all copies are shut down", remains::out_of_sight),
    ("a reader is made before records that are removed unread", trimmed::reader),
    ("a member appends while it makes up for records", trimmed::writer),
    ("only the old voter has a snapshot when the voters change", trimmed::voter),
    ("a state begins behind records that were none for readers", trimmed::unseen),
    ("a new state finds removed records in memory", trimmed::in_memory),
    ("an archive hears late that its last record is committed", trimmed::archive),
    ("elections take longer than their limit", leaders::hurried),
    ("only the disk of the leader is too slow", leaders::slow),
    ("a voter is preferred again and again", leaders::preferred),
    ("a log is dropped while others keep asking it", remains::asked),
    ("the only member in reach has another record than a damaged one", damage::stale),
    ("one leader after the other sends records to a disk that hangs", edges::swamped, SLOW),
    ("the grant of a member expires while the log rests", outdated::grant),
    ("the only archive has lost a record when a new one comes", damage::amid_archive),
    ("nobody has made the snapshot that a new voter needs", trimmed::unmade),
    ("a new state is all that one member has of removed records", trimmed::one_disk),
    ("the disk of a leader hangs when a voter needs old records", leaders::unread),
    ("all disks are slower than a leader is to wait", leaders::impatient),
    ("the lead moves while the majority needs a slow disk", leaders::uneven),
    ("a database goes on from a snapshot after each kind of change", database::restored),
    ("an event is on its way while its member misses records", events::doubted),
    ("only a former voter has the old records", damage::sole_archive),
    ("a successor has a slower disk than the leader", leaders::slow_successor),
    ("a voter starts once with the wrong folder", copies::wrong_folder),
    (
        "one voter is full and one cannot vote when the member with the state returns",
        room::jam_beside_another,
    ),
    ("only a copy without a vote can end a jam", room::jam_without_vote),
    ("hundreds of files are removed at once", edges::sweep, SLOW),
    ("voters are preferred, elected and cut off in any order", walks::lead, SLOW),
    ("several logs share associations that end", walks::shared),
    ("founders name different voters, and have one in common", walks::founders, SLOW),
    ("two histories meet while both rest", walks::fork),
    ("a member is updated behind a cut", updates::updated_apart),
    ("many members append with names all at once", edges::crowd),
    ("a voter is filled again from a snapshot, and that takes long", copies::slow_refill),
    ("a voter that is filled again goes through old lists", copies::old_lists),
    ("a voter gets its folder back while it is filled again", copies::folder_returned, SLOW),
    ("a leader that was replaced unawares is asked for the latest", latest::deposed),
    ("a log that rests is asked for the latest again and again", latest::resting),
    ("the latest is asked for while no record can be written", latest::blocked),
    ("a question for the latest is lost with a member", latest::lost),
    ("a member opens the log again and again while nothing is committed", appends::reopened),
    ("several callers at each member ask for the latest", latest::shared),
    ("a voter has missed records, and the only snapshot of a state does not come", trimmed::out_of_reach),
    ("a new voter has got past a lost record, and lacks the snapshot with it", damage::behind_hole),
    ("a member that has missed records never catches up", limits::lent, SLOW),
    ("jobs are left at a lender that is cut off", events::withdrawn),
    ("an old leader has records on both sides of a base", returns::beyond_base),
    ("records are damaged that nobody has committed", damage::uncommitted),
    ("all that is left of a copy is an empty file", copies::empty_file),
    ("a restore is given up beside a reader", copies::restore_given_up),
    ("a seventeenth node opens the log", limits::members, SLOW),
    ("conditions pile up behind a cut", limits::conditions),
    ("a snapshot cannot be read at a start", spoiled::at_start),
    ("a snapshot is found damaged when it is asked for", spoiled::when_asked),
    ("a snapshot is found damaged when the next one comes", spoiled::when_replaced),
    ("a snapshot that is ahead is damaged before a recovery", spoiled::before_recovery),
    ("a snapshot that is ahead is found damaged in a recovery", spoiled::in_recovery),
    ("a snapshot cannot be read in a recovery", spoiled::unread_in_recovery),
    ("a full copy is to be recovered", remains::full),
    ("an append is repeated in a log that was recovered since", remains::later_name),
    ("a log has 255 folds and names", limits::folds),
    ("an update is taken back of which only its member holds a snapshot", updates::taken_back_apart),
    ("a name opens behind a record that all voters have lost", events::behind_loss),
    ("a name opens behind lost files", events::behind_lost_files),
    ("records are replaced on a disk that is short of room", room::replaced),
    ("all voters restart in a jam", room::jam_after_restart),
    ("a new voter lacks a snapshot, and is not heard by who asks", trimmed::unheard),
    ("a learner that sees no tags has an old list, or none", returns::loner),
    ("a record is damaged on disks that have only their reserve left", room::patch),
    ("one election follows another on such disks", room::elections, SLOW),
    ("a copy whose only file is emptied joins a recovered log", copies::emptied),
    ("one snapshot is missing for a majority", edges::snapshots, SLOW),
    ("machines lose their power just as a vote is given or taken", walks::changes, SLOW),
    ("each call from elsewhere meets each guard", outdated::calls),
    ("each call that says `committed` meets a majority that cannot write", sweeps::calls),
    ("each commit of a copy is damaged in its turn", sweeps::commits),
    ("several voters stand in one term", leaders::split),
    ("a recovered log grows beyond a checkpoint of the old one", events::stale_checkpoint, SLOW),
    ("a leader that was replaced meets a voter with a new copy", latest::wiped),
    ("a record in doubt is the last one that was removed", trimmed::at_base),
    ("a member returns to a log that has had many terms", returns::many_terms),
    ("the disk of a chosen leader is slow", leaders::slow_and_chosen, SLOW),
    ("the state of a learner is compared", updates::learner_compared),
    ("a member has only heard of a state when it could trim", states::only_heard_of),
    ("a file that replaces records is still empty", returns::empty_replacement),
    ("a voter refuses one name of two, and goes away", events::barred),
    ("only a voter whose reads fail still has a record", damage::withheld),
    ("the voter in the worst place is preferred", founding::liked),
    ("half of an even number of voters cannot write", stalls::of_half),
    ("only one of the new nodes knows that the log exists", remains::one_knows),
    ("a record with a name is replaced, and was repeated elsewhere", returns::named_aside),
    ("only a follower hears a voter that has lost its copy", copies::lost_unheard),
    ("any call meets any trouble, with any number of voters", shift::walk, SLOW),
    ("a subscriber returns to a nearer member", readers::nearer),
    ("a member with a dead letter dies", readers::dead_letter),
    ("the smaller one of two histories is nearest to a subscriber", readers::outnumbered),
    ("a successor fails in a hand-over", leaders::abandoned),
    ("callers append at a member whose program has filled its room", appends::crowded),
    ("a receipt for no records waits behind one that is in doubt", appends::flushed),
    ("a member has no room for the snapshot that it needs", room::for_snapshot),
    ("a caller reads a record that all voters have lost", damage::read_from_afar),
    ("an order is carried out, and a later one, before its caller hears anything", orders::overtaken),
    ("an order is refused after another one was carried out", orders::refused),
    ("voters go while the disk of their leader hangs", orders::hung_leader),
    ("a leader cannot list its snapshots", spoiled::unlisted),
    ("an order is given at a member that has missed a term", orders::outdated),
    ("an order is given during a hand-over", orders::reconsidered),
    ("a voter cannot write any more while a change waits", orders::waited),
    ("a voter that is to go loses its files while it is still needed", orders::heir),
    ("a leader in a jam knows of fewer committed records than the others", room::jam_unnoted),
    ("more records are replaced than a copy keeps aside", returns::much_aside),
    ("the latest is asked for while a successor writes its vote", leaders::disturbed),
    ("an order is said again while its hand-over is under way", orders::repeated),
    ("an order waits while many others are carried out", orders::many),
    ("an order that was given up comes just behind a later one", orders::ruled_out),
    ("an order that was given up reaches a former leader", orders::misdirected),
    ("a voter that has all records hangs while a change waits", orders::waited_at_rest),
    ("one lender follows another, and nothing else happens", takeovers::lenders),
    ("an order rules out an older one from a member that lags", orders::ruled_out_late),
    ("a leader hands over behind a cut", orders::lead_astray),
    ("a new voter is full again and again", orders::cramped),
    ("the disk of a successor hangs in its vote", leaders::hung_successor),
    ("orders are given at a member that cannot write", orders::unwritten),
    ("an order that was given up reaches its leader two terms later", orders::outlasted),
    ("two orders are said again and again", orders::alternating),
    ("a learner hears of a term that its leader does not know", leaders::stray_term),
    ("an updated state meets a record that only a voter has which is away", damage::updated),
    ("a database lacks a change, for each reason that there is", database::lacking),
    ("each kind of member closes the log while a record is on its way", sweeps::closings),
    ("a member catches up through the list of its own order", orders::relived),
    ("a learner fetches records from a successor that writes its vote", leaders::overheard),
    ("a successor stands after its hand-over was given up", orders::lapsed),
    ("a voter is back that has never heard of the state", trimmed::unaware),
    ("two members name the same voters at once", orders::same_voters, SLOW),
    ("a voter hears of the state only from a member that lacks it", trimmed::misinformed),
    ("a backup without its note is opened as any other copy", copies::backup_without_note),
    ("a voter hears of a hand-over only from the old leader", orders::unheard),
    ("a member has thousands of orders", orders::flood),
    ("the leader trims on while a new archive waits for the old one", limits::outrun, SLOW),
    ("orders wait at a member that is cut off", orders::dammed),
    ("a caller loses its right while it waits for a record", outdated::reader),
    ("a snapshot is replaced between two of its pieces", outdated::snapshot),
    ("a member that lags is asked for a name", outdated::name),
    ("a subscriber begins while no member serves", events::from_now_on),
    ("jobs are left when a member goes on from a snapshot", takeovers::backlog),
    ("a leader cannot feed the new voters, and the other old ones are to go", leaders::relieved),
    ("messages wait for a leader whose task does not run", orders::blocked),
    ("a voter asks for another election just behind the votes of the others", orders::doubted),
    ("the lead moves while a new archive waits for the old one", limits::led_in_turn),
    ("one voter after the other loses the same record", damage::in_turn),
    ("a new archive is far from the old one", limits::far, SLOW),
    ("a reader meets a damaged record while its copy catches up", limits::damaged_meanwhile, SLOW),
    ("one of two old archives is far from a new one", limits::nearest, SLOW),
    ("a new archive fetches many small batches", limits::small, SLOW),
    ("a leader that was replaced hands over, and asks a full voter what is committed", deposed::uncompared),
    ("a full voter learns in a new term that a record is committed, and restarts", deposed::term_lags),
    ("two members lag behind what a lost copy had trimmed", room::gap_of_nobody),
    ("a leader has not heard of a state while the other voters read their snapshots", unaware::leader),
    ("members from other zones come while the voters read their snapshots", unaware::majority),
    ("the voters change while the new one cannot note a state", unaware::unnoted),
    ("the voters are named once more while a former one reads its snapshots", unaware::called_again),
    ("the snapshots of another log hang on the same machine", spoiled::of_another_log),
    ("a member that does not lend misses notes that are trimmed since", takeovers::leap),
    ("a voter steps aside, and one of two spares cannot note a state", unaware::spare),
    ("a full voter is needed whose list names the old copy of another one", unaware::old_copy),
    ("a leader cannot note a state while a voter with little room catches up", unaware::blank_leader, SLOW),
    ("an old note that a state is forgotten meets a damaged snapshot", reopened::damaged),
    ("such a note meets a member whose snapshot is gone, or has not come", reopened::absent),
    ("a state is opened again beside a voter that has missed its forgetting", reopened::outdated),
    ("a state is forgotten while a member fetches its snapshot", reopened::fetching),
    ("a state is dropped and forgotten while records come", reopened::dropped),
    ("a state is opened just after it was forgotten", reopened::overtaken),
    ("a founder is cut off before its tag has left", founding::only_noted),
    ("a member is back that alone has forgotten a state, or has tried to", reopened::lagging),
    ("a name is forgotten elsewhere as a member opens it", reopened::disputed),
    ("a member that has missed a forgetting has the last snapshot", reopened::missed),
    ("a state is to be forgotten while its member does not answer", reopened::unasked),
    ("a member that does not know its voters is to forget a state", reopened::outvoted),
    ("a member is back with a state that is forgotten, and cannot go on", reopened::doomed),
    ("a member is to forget a state of which it has not heard yet", reopened::unheard),
    ("each call that waits for notes meets learners that are no majority", sweeps::notes),
    ("a member starts again behind each of its notes", sweeps::restarts),
    ("all members of a standby tell it much at once", standby::crowded, SLOW),
    ("members open a forgotten state again that each has closed at another record", reopened::uneven),
    ("a member that is cut off gives up the opening of a state", reopened::given_up),
    ("a state is forgotten with which all programs have ended", reopened::killed),
    ("the only member with a state has no room to give it for some seconds", states::no_room),
    ("each number of voters does without its largest minority", limits::voters, SLOW),
    ("a member asks for the latest for minutes", limits::soak, SLOW),
    ("two copies of a log are recovered, and once more", remains::twice),
    ("a backup is put over a folder that has a patch", remains::overlaid),
    ("a channel is opened again while its last events wait", events::again),
    ("the only member with a state lags when it is asked for that", states::lagging),
    ("a forgetting is given up, and then an opening behind a cut", reopened::both_given_up),
    ("a question for the latest comes while old answers are on their way", latest::overtaken),
    ("founders hear of a copy that cannot be read", founding::unread_copy),
    ("a recovery is ordered amid an election", copies::amid_election),
    ("a snapshot is fetched behind a part of a larger one", spoiled::behind_larger),
    ("the member that hands out the jobs is behind a slow link", takeovers::lagging),
    ("records come in bursts while members are slow to fetch snapshots", patience::bursts, SLOW),
    ("a member joins a busy log that has a state which nobody computes", patience::beside_idle, SLOW),
    ("a reader is full or hangs at several records that are lost", patience::full_reader),
    ("the only member with a state is out of reach while it is waited for", patience::away),
    ("the only member with a state cannot write to its own folder", patience::own_folder),
    ("the only member with a state is slow to refuse it", patience::slow_refusal),
    ("the only member with a state restarts while it is waited for", patience::restart),
    ("a member is cut off while it waits for a new state", patience::asker_cut),
    ("the only snapshot with a lost record is of no use", patience::useless),
    ("a small learner is beside one that hangs", patience::beside_hanging, SLOW),
    ("the only member with a state is killed while it gives that", patience::killed),
    ("the only member with a new state is killed while it is waited for", patience::killed_early),
    ("an update is taken back beside a learner that hangs", patience::taken_back, SLOW),
    ("two voters are to lead that take no records", leaders::two_in_vain),
    ("a snapshot is of no use, and a learner hangs", patience::useless_and_hanging),
    ("an update is taken back at a leader that waits for a learner which hangs", stuck::taken_back, SLOW),
    ("a learner is full beside one that hangs, and records trickle in", stuck::beside_hanging, SLOW),
    ("a voter that hangs is replaced by one with a small disk", stuck::replaced, SLOW),
    ("two states wait for different records that are lost", rivals::two_lost),
    ("only a leader that waits for a learner which hangs has the old state", stuck::given_back, SLOW),
    ("the only state with a lost record cannot read others", rivals::one_for_many),
    ("a learner hangs that only holds a snapshot of the state", rivals::bystander),
    ("large records are replaced again and again", again::worn, SLOW),
    ("calls are under way at a member that misses records", again::overtaken, SLOW),
    ("each kind of record follows each other one", again::pairs),
    ("a watched table goes on from two snapshots", again::watched),
    ("a follower restarts behind a list of members", again::last_list),
    ("a call has as many records as it may, or one more", limits::counts),
    ("a learner is full beside one that cannot say what is wrong", stuck::beside_mute, SLOW),
    ("a member takes minutes for a snapshot under load", stuck::slow, SLOW),
    (
        "an update is taken back beside a learner that computes nothing, and hangs",
        stuck::back_beside_bystander,
    ),
    ("a voter steps aside whose snapshot nobody can fetch", stuck::spare),
    ("one state lacks trimmed records, and another one damaged ones", rivals::mutual),
    ("no state could read the record that is lost", rivals::first_of_row),
    ("a state meets a lost record while its copy catches up", rivals::lagging, SLOW),
    ("a state reads all but the first of the records that another one has skipped", rivals::behind_first),
    ("the only updated member is slow to check its snapshots", updates::still_starting, SLOW),
    ("an updated state finds a shorter one of its version", rivals::updated),
    ("a leader takes minutes for a snapshot beside a learner that hangs", stuck::slow_leader, SLOW),
    ("an update reads the second of the records that a state has skipped", rivals::second_of_row),
    ("a state has forgotten a record that another one lacks", rivals::forgetful),
    ("a learner is full beside one that keeps trying a snapshot", stuck::keeps_trying, SLOW),
    ("an update is taken back beside a learner that does not get started", updates::learner_starting),
    ("a member asks for the latest behind a record of its own", calls::behind_own),
    ("a copy that was closed is opened alone", calls::closed),
    ("a condition names each record of a call", calls::conditions),
    ("a right ends while an order waits", calls::revoked),
    ("each way to open a copy follows each other one", calls::openings),
    ("the times of a database are held against the clock", calls::times),
    ("many clients have smaller ids than the founders", founding::clients_first, SLOW),
    ("an update passes a record that its state has never had", rivals::never_had),
    ("an updated state still has a file of the old version", rivals::stale_file),
    ("a state is opened that has merged what it could not read", rivals::merged, SLOW),
    ("records are trimmed while an update looks at them", rivals::trimmed_meanwhile, SLOW),
    ("a record is lost behind the snapshot of an update", rivals::lost_meanwhile),
    ("a fetch finds a part that is of no use, or nearly whole", stuck::resumed),
    ("a member leaves a version out", gaps::left_out),
    ("the first snapshot of an update comes while the next member looks at its records", gaps::trimmed, SLOW),
    ("the snapshot of an update is ahead of the next member", gaps::lagging, SLOW),
    ("an update orders a snapshot of a state that lacks the same record", gaps::both_short, SLOW),
    ("a member is killed amid a long fetch", stuck::restarted, SLOW),
    ("an updated member with two states is full", gaps::full, SLOW),
    ("the state of an update would cost the next member a record", gaps::costly, SLOW),
    ("a fetch finds a part that cannot be read", stuck::unreadable_part, SLOW),
    ("a copy is recovered while its state waits for it", twice::recovered, SLOW),
    ("the sync of a fetched chunk fails", twice::unsynced),
    ("an update gets a further snapshot that is short", twice::further),
    ("a name is repeated behind a thousand others", twice::many_names, SLOW),
    ("a name is repeated at a member that misses its record", twice::missed_name),
    ("an updated member that keeps its own state has much to catch up on", gaps::outrun, SLOW),
    ("a walk through an update", rollout::walk, SLOW),
    ("the snapshot that members pass on is of a program long gone", stale::unrenewed),
    ("a member is back with a snapshot that its program cannot read", stale::unreadable, SLOW),
    ("an updated member chooses before it has the snapshot of the update", stale::early_choice, SLOW),
    ("a new state finds a short snapshot from before the update", stale::short, SLOW),
    ("a leader that has given up its vote is asked for the latest", latest::leaving),
    ("records wait in a lane while the lead moves and returns", walks::stragglers),
    ("the power fails at each step of a recovery", sweeps::recovery),
    ("each voter in its turn has lost its records when a log is to be founded", sweeps::lost_founder),
    ("a state could go on from a snapshot before its copy has come so far", returns::abreast),
    ("a member is far behind the snapshot that its program can read", stale::far_behind, SLOW),
    ("the snapshot of an update is renewed while a member catches up", stale::moving, SLOW),
    ("an update has no `migrate`, and nobody gives it a state", stale::unmigrated),
    ("the first snapshot of an update is overtaken", stale::overtaken, SLOW),
    ("a name is repeated whose record all voters have lost", twice::lost_name),
    ("an old program needs a state, and all old ones have skipped a record", updates::none_to_give),
    ("the only updated member closes its state for moments", updates::pauses),
    ("the outcome of a change is forgotten before its caller looks", database::forgotten),
    ("a subscriber waits at a member that goes on from a snapshot", readers::leapt),
    ("a copy could trim behind the first of two new snapshots", remains::uneven),
    ("a learner has missed two updates of a log at rest", stale::at_rest, SLOW),
    ("an update is overtaken after one was taken back", stale::overtaken_again, SLOW),
    ("the updated member opens its state a second late", stale::opened_late, SLOW),
    ("all are updated at once without a migrate", stale::all_anew),
    ("an old member hears an order for the snapshot of an update", stale::old_bystander, SLOW),
    ("a member is back with the snapshot of an update that was taken back", stale::taken_back, SLOW),
    ("an update without a `migrate` finds a whole state and a short one", stale::whole_and_short),
    ("an updated member first gets a snapshot that it cannot read", stale::in_between, SLOW),
    ("reads of snapshots fail while an updated member waits for one", stale::failing_reads, SLOW),
    ("a whole state is opened long after a short one", healing::later),
    ("a short state is opened beside a whole one", healing::opened),
    ("a state heals over a slow link while the log trims", healing::under_load, SLOW),
    ("a short state meets a whole snapshot that members pass on", healing::passed_on),
    ("each of two states lacks a record of the other one", healing::crossed),
    ("a walk of states that are closed while records are lost", healing::walk),
    ("an update comes while the only updated member is away", healing::updated),
    ("a founder has no tag left", founding::untagged, SLOW),
    ("a record behind a whole snapshot is late", healing::delayed),
    ("a whole state has the refusals of an old program", healing::refusals),
    ("records keep coming that only another state reads", healing::trickle),
    ("a state that has just healed panics, or loses its power", healing::undone),
    ("a state heals at the position of its last snapshot", healing::tied),
    ("one of two whole states is behind a slow link", healing::two_givers),
    ("a state is asked for many times at once", healing::crowd),
    ("a state is closed just as it has healed", healing::closed),
    ("each follower loses a question of its leader, and is then needed", latest::unchecked),
    ("a term ends while a voter writes its vote", leaders::vote_overtaken),
    ("a majority would need the new copy of a voter", edges::new_copy),
    ("receipts for no records stand between several that are in doubt", appends::flushed_between),
    ("nodes that are no members ask for a state", outdated::state),
    ("a member cannot be compared at first after an update", updates::compared_later),
    ("the disk fails the reads of an open state again and again", states::unread),
    ("a state heals from a learner, or on one", healing::learner),
    ("the seed draws the changes of a database", database::drawn),
    ("founders meet a node without a tag, or have none that is shown", founding::beside_untagged, SLOW),
    ("a state is closed for an update just as it has healed", healing::closed_for_update),
    ("a disk fills while a short state holds its snapshots back", healing::pressed, SLOW),
    ("the only copy is closed, and has no tag", founding::untold_copy, SLOW),
    ("a founder takes no part in finding others", founding::loner),
    ("a caller gets a snapshot that lacks records", states::fetched_short),
    ("a table of an application grows and shrinks", stock::drawn),
    ("five voters lose one leader after the other", walks::failovers),
    ("more goes through the lanes than may wait in them", walks::endurance),
    ("founders and learners meet nodes that talk to nobody", founding::mixes),
    ("the only archive has begun late when a new one comes", damage::late_archive),
    ("a voter behind a slow link appends much at once", limits::burst),
    ("a majority that trims outruns an archive", limits::further),
    ("a copy opens under a leader that has been replaced", deposed::reopened),
    ("a caller waits at a member that misses its record", appends::doubted_call),
    ("a channel opens again at a member that lags", events::opened_behind),
    ("the member at which a bus has flushed is gone, and the next one lags", outdated::flushed),
    ("a bus is built just as its nearest member is gone", outdated::built),
    ("a channel has the name of a bus", outdated::namesake),
    ("a bus reads at its own node while the name opens there", outdated::opening),
    ("one snapshot is ahead of the records, and the other one ends with them", copies::one_level),
    ("the cursor of a reader is ahead of all members", outdated::roaming),
    ("one member has a guard of its own against a bus", outdated::strict),
    ("the two members next to a bus are restarted in turn", outdated::rolling),
    ("a fetch that was given up is slow to end", spoiled::overlapping),
    ("only a learner has a record that the only voter reads as it starts", learners::at_start),
    ("a leader has lost files that a state needs, whose member is away", damage::oldest_file),
    ("a leader has lost its oldest files, and the only snapshot", damage::oldest_and_snapshot),
    ("a copy has removed files, and not noted that", damage::removed_unnoted),
    ("an archive has a damaged record that another one has from before a gap", damage::before_gap),
    ("a learner that is heard does not give a damaged record", learners::withholds),
    ("a snapshot is replaced while it is read for a member", spoiled::revived),
    ("the learner with a damaged record cannot read for a moment", learners::stumbles),
    ("the oldest files of the only voter are put back", backups::oldest),
    ("all files of the only voter are put back", backups::all),
    ("a reader goes backwards through damaged records", damage::backwards),
];
/// Else those drills miss their moments.
const JAMMED: &str = "a log opens while it is jammed";
const LEAPT: &str = "a member with a watch has missed records";
const LENT: &str = "a leader keeps many MiB for a member";

/// So many seeds have each case of each drill: none has more than two.
pub(super) const SEEDS: u64 = 2 * ALL.len() as u64;

/// Marks that a campaign must reach.
pub(super) fn required() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|(name, ..)| *name).chain([
        JAMMED,
        LEAPT,
        LENT,
        takeovers::OVERTAKEN,
        outdated::REPLACED,
        deposed::UNAWARE,
        founding::ONLY_NOTED,
        latest::OLD_ECHO,
        again::REOPENED,
        appends::UNSURE,
    ])
}

/// That of the drill whose turn it is, and its function. Each has two in a row, so a new one at the end of the list moves no other.
pub(super) fn name(turn: u64) -> String {
    let (name, function, ..) = ALL[(turn / 2) as usize];
    format!("{name}; {function}")
}

pub(super) fn is_slow(turn: u64) -> bool {
    ALL[(turn / 2) as usize].3
}

/// Carries out the drill whose turn it is.
pub(super) fn live(seed: u64, turn: u64) -> Result<World, Failure> {
    let (name, function, drill, _) = ALL[(turn / 2) as usize];
    let mut crew = Crew::new(seed, turn % 2);
    let ended = crew.mesh(DESK).and_then(|_| drill(&mut crew));
    let ended = ended.and_then(|()| healing::all_heal(&mut crew)).and_then(|()| again::aftermath(&mut crew));
    let ended = ended.and_then(|()| crew.world.at_end());
    if let Err(failure) = promises::audit(&crew.world, ended) {
        let what = format!("{} (in the drill: {name}; {function})\n{}", failure.what, crew.report());
        return Err(Failure { what, ..failure });
    }
    sometimes!(name);
    Ok(crew.world)
}
