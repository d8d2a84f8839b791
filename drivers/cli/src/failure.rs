//! Why the program ends early: one line for people, a remedy, and the exit code that scripts rely on.

use std::fmt;

use net_proto::node::boot::BootError;
use net_proto::storage::StoreError;
use net_sdk::{DialError, Error, No, StateError};

/// Exit codes. They are part of the program's interface: `docs/CLI.md` lists them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    /// Something failed that no other code names.
    Failed = 1,
    /// The arguments make no sense. clap uses the same number.
    Usage = 2,
    /// No peer answered, or it is gone.
    Unreachable = 3,
    /// The peer answered and refused.
    Refused = 4,
    /// Bytes arrived that are not those that were sent, or not all did.
    NotVerified = 5,
    /// A replay did something else than its record, or the states of two members differ.
    Differs = 6,
    /// Nobody can say whether a call had an effect.
    MayHaveRun = 7,
    /// A call ran, and its handler refused or answered something else than expected.
    Ran = 8,
    /// A revocation holds, and not all nodes say that they know it; a renewal has left out some; or a replicated log has no leader, or another one has its name.
    Partial = 9,
}

/// Why the program ends early.
#[derive(Debug)]
pub struct Failure {
    /// What the process exits with.
    pub code: Code,
    /// What happened, as one line.
    pub what: String,
    /// What to do about it, if the program knows.
    pub remedy: Option<String>,
}

/// The result of everything that can end the program.
pub type Result<T, E = Failure> = std::result::Result<T, E>;

impl Failure {
    /// A failure with this code.
    pub fn new(code: Code, what: impl fmt::Display) -> Self {
        Self { code, what: what.to_string(), remedy: None }
    }

    /// A failure that no special code names.
    pub fn failed(what: impl fmt::Display) -> Self {
        Self::new(Code::Failed, what)
    }

    /// Bad arguments.
    pub fn usage(what: impl fmt::Display) -> Self {
        Self::new(Code::Usage, what)
    }

    /// The same with a remedy.
    pub fn remedy(mut self, remedy: impl fmt::Display) -> Self {
        self.remedy = Some(remedy.to_string());
        self
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match &error {
            Error::Call(error) => (**error).clone().into(),
            Error::Channel(error) => error.clone().into(),
            Error::Bus(error) => error.clone().into(),
            Error::Dial(DialError::TimedOut(_)) => Self::new(Code::Unreachable, &error).remedy(
                "is the peer running, is its address right and its UDP port open? A wrong mesh key is met with \
                 silence too: get a new invite. So is the older of two nodes that run with copies of one state \
                 directory",
            ),
            Error::Dial(DialError::NoAddress) => Self::new(Code::Unreachable, &error)
                .remedy("let the other side say with --advertise where it can be reached"),
            Error::Dial(DialError::Unknown) => Self::new(Code::Unreachable, &error),
            Error::LookUp { .. } => {
                Self::new(Code::Unreachable, &error).remedy("is the name right, and does this machine reach a name server?")
            }
            Error::NotTheirs { .. } => Self::new(Code::Refused, &error),
            Error::Unproven { by } => {
                Self::new(Code::Refused, format_args!("{by} is no longer a member by the grant that it was started with"))
                    .remedy("start it with --grant and a new one that may be passed on, or revoke with --root FILE")
            }
            Error::NoGrant { why: No::Early | No::NoClock, .. } => Self::new(Code::Refused, &error),
            Error::NoGrant { id, name, .. } => {
                let bear = if name.is_empty() { String::new() } else { format!(" --bear {name}") };
                Self::new(Code::Refused, &error).remedy(format_args!(
                    "where the root's key is, `net grant {id}{bear} --root FILE` prints one; start this again with --grant or NET_GRANT and that"
                ))
            }
            Error::Dial(DialError::NotAdmitted(No::Revoked | No::Expired)) => Self::new(Code::Refused, &error).remedy(
                "`net id` says who this is; where the root's key is, `net grant ID --root FILE` prints a new grant for it, for --grant or NET_GRANT",
            ),
            Error::Dial(
                DialError::Refused(_) | DialError::Version { .. } | DialError::NotAdmitted(_) | DialError::NoMember(_),
            ) => Self::new(Code::Refused, &error),
            Error::Dial(DialError::BadAnswer) => {
                Self::new(Code::Refused, &error).remedy("does the peer run another version of this program?")
            }
            Error::Dial(DialError::BadEntity) => {
                Self::new(Code::Usage, &error).remedy("a node cannot connect to itself; use another --dir")
            }
            Error::Dial(_) | Error::Disconnected(_) => Self::new(Code::Unreachable, &error),
            Error::Stopped(_) | Error::Reset(_) => Self::new(Code::Refused, &error),
            Error::Bind { .. } => {
                Self::failed(&error).remedy("choose another address with --bind, port 0 for any free one")
            }
            Error::BadAddress(_) | Error::Identity(_) => Self::usage(&error),
            Error::State(why) => {
                let failure = Self::failed(&error);
                match remedy(why) {
                    Some(remedy) => failure.remedy(remedy),
                    None => failure,
                }
            }
            Error::Observe { .. } => {
                Self::failed(&error).remedy("name a file that does not exist yet; %t in it becomes the time")
            }
            _ => Self::failed(&error),
        }
    }
}

/// What to do about a state directory that cannot be used, where its error does not say so.
const fn remedy(why: &StateError) -> Option<&'static str> {
    use StoreError::{Denied, Full, Locked};
    match why {
        StateError::InUse(_) | StateError::Boot(BootError::Store(Locked)) => {
            Some("one node at a time uses a state directory; choose another with --dir")
        }
        // Its text says what it costs to leave that mesh.
        StateError::OtherMesh => {
            Some("to go on with the mesh of the directory, give no invite; NET_INVITE is one, too")
        }
        StateError::Damaged(_) | StateError::Boot(BootError::Damaged(_)) => Some(
            "restore it from a backup; or choose another directory with --dir, and be another node with other invites",
        ),
        StateError::Open(..) | StateError::Store(_, Denied) | StateError::Boot(BootError::Store(Denied)) => {
            Some("it has to belong to the user who runs this; choose another with --dir")
        }
        StateError::Store(_, Full) | StateError::Boot(BootError::Store(Full)) => {
            Some("make room on that disk")
        }
        _ => None,
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::failed(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use net_sdk::ChannelError;
    use std::time::Duration;

    #[test]
    fn a_remedy_fits_its_cause() {
        let remedy = |why: StateError| Failure::from(Error::State(why)).remedy.unwrap_or_default();
        assert!(remedy(StateError::InUse("state".into())).contains("one node at a time"));
        for damaged in [StateError::Damaged("identity".into()), BootError::Damaged("cut").into()] {
            assert!(remedy(damaged).contains("backup"));
        }
        assert!(remedy(BootError::Store(StoreError::Denied).into()).contains("belong to the user"));
        assert_eq!(remedy(StateError::OtherIdentity), "", "its text says it all");
        assert!(remedy(StateError::OtherMesh).contains("NET_INVITE"));
    }

    #[test]
    fn who_lacks_a_grant_hears_what_to_do() {
        let id = net_sdk::EntityId([7; 32]);
        let remedy = |error: Error| Failure::from(error).remedy.unwrap_or_default();
        for why in [No::Missing, No::Expired, No::Revoked, No::PassedOn] {
            let told = remedy(Error::NoGrant { id, name: "acme".into(), why });
            assert!(told.contains(&format!("net grant {id} --bear acme --root FILE")), "{told}");
        }
        assert!(remedy(Error::Dial(DialError::NotAdmitted(No::Expired))).contains("net id"));
        assert_eq!(
            remedy(Error::NoGrant { id, name: String::new(), why: No::Early }),
            "",
            "its text says it all"
        );
    }

    #[test]
    fn scripts_can_tell_silence_from_refusal() {
        assert_eq!(Failure::from(Error::from(ChannelError::Shutdown)).code, Code::Unreachable);
        let code = |e: DialError| Failure::from(Error::Dial(e)).code;
        assert_eq!(code(DialError::TimedOut(Duration::from_secs(1))), Code::Unreachable);
        assert_eq!(code(DialError::Refused(7)), Code::Refused);
        assert_eq!(code(DialError::BadAnswer), Code::Refused);
        assert_eq!(code(DialError::Version { ours: (1, 1), theirs: (2, 2) }), Code::Refused);
    }
}
