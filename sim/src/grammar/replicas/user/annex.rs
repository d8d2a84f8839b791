//! A log whose state and channel are [forgotten and refused](super::super::annex).

use net_sdk::fold::{Fold, FoldError, Folded};
use net_sdk::log::{LogError, Refused, Status};
use net_sdk::{Channel, ChannelError, Guard, Mesh, ReplicatedLog, Right, rt};

use super::super::annex::{ANNEX, NOTICES};
use super::super::errands::Chore;
use super::{Ended, Sum, User};
use crate::grammar::work::ms;

impl User {
    /// Has it open for as long as that is asked for, if it is now.
    pub(super) async fn keeps_annex(&self, mesh: &Mesh) {
        let asked = || self.truth.of(self.node, |it| it.annex.voters.clone());
        let Some(voters) = asked() else { return };
        let log = match mesh.log(ANNEX).voters(voters).open().await {
            Ok(log) => log,
            Err(error) => return self.fails(error),
        };
        let mut used = None;
        while asked().is_some() {
            self.truth.of(self.node, |it| it.prelude = Some((ANNEX, log.status())));
            if let Some(chore) = self.truth.of(self.node, |it| it.annex.chore) {
                if let Err(error) = self.does(mesh, &log, &mut used, chore).await {
                    self.fails(format!("{chore:?}: {error}"));
                }
                self.truth.of(self.node, |it| it.annex.chore = None);
            }
            let Status { folds, members, .. } = log.status();
            let is_served = members.iter().any(|it| !mesh.logs_of(it.node, NOTICES).is_empty());
            self.truth.of(self.node, |it| (it.annex.folds, it.annex.is_served) = (Some(folds), is_served));
            rt::sleep(ms(20)).await;
        }
        log.close().await;
        self.truth.of(self.node, |it| it.annex.folds = None);
    }

    async fn does(
        &self,
        mesh: &Mesh,
        log: &ReplicatedLog,
        used: &mut Option<(Folded<Sum>, Channel)>,
        chore: Chore,
    ) -> Ended {
        match chore {
            Chore::Use => *used = Some((log.fold().await?, mesh.channel(NOTICES).on(log).open().await?)),
            Chore::Leave => used.take().ok_or("nothing is open")?.0.close().await,
            Chore::Nudge => match log.append_if(u64::MAX, "")?.await {
                Err(LogError::Refused(Refused::Changed(_))) => {}
                other => return Err(format!("a condition that cannot hold ends with {other:?}").into()),
            },
            Chore::Forget => {
                for outcome in [log.forget_fold(Sum::NAME).await, log.forget_events(NOTICES).await] {
                    if !matches!(outcome, Err(FoldError::StillOpen { .. })) {
                        outcome?;
                    }
                }
            }
            Chore::Guard => mesh.guard(NOTICES, Guard::new([Right::Write]).by(mesh.id())).await?,
            Chore::Publish => {
                let (_, channel) = used.as_ref().ok_or("nothing is open")?;
                let stored = async {
                    channel.publish_bytes(NOTICES, [7])?;
                    channel.stored().await
                };
                let is_refused = match stored.await {
                    Ok(()) => false,
                    Err(ChannelError::NoGrant { .. }) => true,
                    Err(error) => return Err(error.into()),
                };
                self.truth.of(self.node, |it| it.annex.is_refused = is_refused);
            }
        }
        Ok(())
    }
}
