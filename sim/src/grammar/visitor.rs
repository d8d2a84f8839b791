//! The calls that a node without a copy can make on a replicated log, and the right that each takes.

use net_sdk::call::Cause;
use net_sdk::fold::Fold;
use net_sdk::log::AppendName;
use net_sdk::{CallError, EntityId, RemoteLog, Right};

use super::work::Verdict;

/// Makes each at a member that keeps this right from the caller: it is refused exactly if it takes that one.
pub(super) async fn tries<F: Fold>(
    log: RemoteLog,
    guarded: Option<Right>,
    name: AppendName,
    [one, other]: [Vec<u8>; 2],
    nobody: EntityId,
) -> Verdict {
    let lacks = |right| guarded == Some(right) || guarded == Some(Right::Host);
    let takes = |right, call: &str, error: Option<CallError>| {
        let is_right = match error.as_ref().map(CallError::cause) {
            Some(Cause::NotAllowed) => lacks(right),
            None | Some(Cause::Refused(..)) => !lacks(right),
            // A fault has come in between.
            Some(_) => true,
        };
        let answer = error.map_or_else(|| "Ok".into(), |error| error.to_string());
        let what = format!("rights: `{call}` takes {right:?}, and without {guarded:?} says: {answer}");
        is_right.then_some(()).ok_or(what)
    };
    takes(Right::Host, "status", log.status().await.err())?;
    takes(Right::Read, "last", log.last().await.err())?;
    takes(Right::Read, "latest", log.latest().await.err())?;
    takes(Right::Read, "read", log.read(1).await.err())?;
    takes(Right::Read, "snapshot", log.snapshot::<F>().await.err())?;
    takes(Right::Write, "append_name", log.append_name().await.err())?;
    takes(Right::Write, "append_all", log.append_all(&[one]).await.err())?;
    takes(Right::Write, "append_once", log.append_once(name, &[other]).await.err())?;
    // These would change the log if they were allowed.
    if lacks(Right::Host) {
        takes(Right::Host, "elect", log.elect(nobody).await.err())?;
        takes(Right::Host, "prefer", log.prefer(nobody).await.err())?;
        takes(Right::Host, "members", log.members([]).await.err())?;
    }
    if lacks(Right::Force) {
        takes(Right::Force, "recover", log.recover().await.err())?;
    }
    Ok(())
}
