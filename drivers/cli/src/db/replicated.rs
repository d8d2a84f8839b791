//! A database in a replicated log. The command becomes no member: it computes the state from the snapshot and the records that members give it.

use net_sdk::db::{Change, Models};
use net_sdk::fold::{Fold, RECORD};
use net_sdk::log::{Entry, Gone};
use net_sdk::{Mesh, RemoteState};
use net_shell::log::value_record;

use crate::failure::{Code, Failure, Result};
use crate::log::Client;
use crate::output::{Output, printable};

/// Why nothing can be done about changes that are lost.
const NOWHERE: &str = "no voter has them any more";

/// The state as of a position.
pub struct Remote {
    log: Client,
    output: Output,
    pub models: Models,
    through: u64,
    /// The log has records that are no changes.
    has_others: bool,
}

impl Remote {
    /// With all that the member which knows most has committed; with `is_latest`, all that was confirmed.
    pub async fn open(mesh: &Mesh, name: &str, is_latest: bool, output: Output) -> Result<Self> {
        let mut log = Client::open(mesh, name, output).await?;
        let last = log.last(is_latest).await?;
        let is_known =
            log.ask(|log| log.status().into_future()).await?.folds.iter().any(|fold| fold == Models::NAME);
        let RemoteState { state: models, through, skipped, .. } =
            log.ask(|log| async move { log.snapshot::<Models>().await }).await?.unwrap_or_default();
        super::all_lost(&skipped, NOWHERE, output);
        let mut db = Self { log, output, models, through, has_others: false };
        db.read(last).await?;
        if db.has_others && !is_known {
            let what = format!("the log `{}` has other records, and no database", printable(name));
            return Err(Failure::failed(what)
                .remedy("name a log that is empty, or one that a member has open with `NetDb::on`"));
        }
        Ok(db)
    }

    /// Makes a change; its position. `Ok`: a majority has it, and it had its effect.
    pub async fn write(&mut self, change: &Change) -> Result<u64> {
        let record = value_record(RECORD, change)?;
        let position = self.log.append(&[record]).await?;
        let unread = |failure: Failure| {
            let what = format!(
                "the change is in the log at {position}, but what came of it cannot be read: {}",
                failure.what
            );
            Failure::new(Code::MayHaveRun, what).remedy("look at the database before you repeat it")
        };
        self.read(position).await.map_err(unread)?.map_or(Ok(position), |why| Err(Failure::failed(why)))
    }

    /// Goes on up to this record. Why that was skipped, if it was.
    async fn read(&mut self, last: u64) -> Result<Option<String>> {
        let mut skipped = None;
        while self.through < last {
            for entry in self.log.read(self.through + 1, false).await? {
                match entry {
                    Entry::Record(record) => {
                        let change = Models::decode(&record.value);
                        self.has_others |= change.is_err();
                        let apply = |change| self.models.apply(record.position, record.time, change);
                        (skipped, self.through) = (change.and_then(apply).err(), record.position);
                    }
                    Entry::Lost { positions, why: Gone::Damaged } => {
                        super::lost(&positions, NOWHERE, self.output);
                        (skipped, self.through) = (None, positions.end - 1);
                    }
                    Entry::Lost { .. } => {
                        return Err(Failure::failed("the log has removed records that the database needs").remedy(
                            "if it did so just now, ask again. A log that trims keeps a database only while a member has it open with `NetDb::on`",
                        ));
                    }
                }
                if self.through >= last {
                    break;
                }
            }
        }
        Ok(skipped)
    }
}
