//! What can go wrong, and whether trying again can help.

use std::net::SocketAddr;
use std::{fmt, io};

use net_proto::authority::{GrantError, No};
use net_proto::identity::{EntityId, IdentityError};
use net_proto::mesh::SayError;
use net_proto::mesh::index::CapsError;
use net_proto::node::{DialError, DownReason, StreamError};
use net_shell::storage::state::StateError;

use crate::{BlobError, CallError, ChannelError, DaemonError, FoldError, LogError, SdkError};

/// The SDK's result.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why something failed in the SDK. The errors of calls, channels, files, logs, folds, grants and the event bus become this one with
/// `?`, so a function or a task that uses several of them can return a [`Result`].
///
/// `Debug` gives the same text as `Display`: it is what a program prints whose `main` returns the error.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No runtime was given and none was found running.
    #[error("no async runtime: start the mesh inside one, or give one with `.runtime(..)`")]
    NoRuntime,
    /// An address could not be understood.
    #[error("`{0}` is no address: it takes `ip:port`, where others dial also `name:port`")]
    BadAddress(String),
    /// No name of a ticket has an address.
    #[error("cannot look up `{name}`: {source}")]
    LookUp {
        /// The name.
        name: String,
        /// The system's answer.
        source: SystemError,
    },
    /// A socket could not be bound.
    #[error("cannot bind {addr}: {source}")]
    Bind {
        /// The address that was asked for.
        addr: SocketAddr,
        /// The system's answer.
        source: SystemError,
    },
    /// The state directory could not be used.
    #[error("state directory: {0}")]
    State(#[from] StateError),
    /// A file that was asked for to watch the node could not be made: it exists, or may not be written.
    #[error("cannot create {}: {source}", path.display())]
    Observe {
        /// The file.
        path: std::path::PathBuf,
        /// The system's answer.
        source: SystemError,
    },
    /// A ticket, invite or id is not valid.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The mesh has a root, and nobody would let this node in, or believe that it bears a name.
    #[error("{id} may not {}: {why}", wish(.name))]
    NoGrant {
        /// This node.
        id: EntityId,
        /// Which name; empty if it may not be here at all.
        name: String,
        /// Why not.
        why: No,
    },
    /// Whoever revokes may not end that a node is in the mesh.
    #[error("{by} cannot revoke {node}: {granted} let it in, and can, as the root of the mesh can")]
    NotTheirs {
        /// Who revokes.
        by: EntityId,
        /// Whom.
        node: EntityId,
        /// Who let that one in, who can.
        granted: EntityId,
    },
    /// Whoever revokes a node is not the root, and has not shown by which grant it lets others in.
    #[error(
        "{by} has not shown that it may let nodes in: call `revoke_under` with the grant that it was given for that, or have the root of the mesh revoke"
    )]
    Unproven {
        /// Who revokes.
        by: EntityId,
    },
    /// The configuration contradicts itself.
    #[error("configuration: {0}")]
    Config(String),
    /// No association came up.
    #[error("cannot connect: {0}")]
    Dial(#[from] DialError),
    /// What was to be announced does not fit.
    #[error("cannot announce {0}")]
    Announce(#[from] CapsError),
    /// This node can say nothing, or no more.
    #[error("cannot announce: {0}")]
    Say(#[from] SayError),
    /// The association is gone; what was not acknowledged may or may not have arrived.
    #[error("disconnected: {0}")]
    Disconnected(DownReason),
    /// The stream could not be opened.
    #[error("cannot open the stream: {0}")]
    Stream(#[from] StreamError),
    /// The peer dropped what it had not sent yet.
    #[error("the peer reset the stream with code {0}")]
    Reset(u16),
    /// The peer reads no more.
    #[error("the peer stopped reading with code {0}")]
    Stopped(u16),
    /// This side finished, reset or stopped the stream itself.
    #[error("this side of the stream is closed")]
    Closed,
    /// A message is above the limit; nothing was sent.
    #[error("{len} bytes are above the limit of {limit}")]
    TooLarge {
        /// Length of the message, or charge of the batch, in bytes.
        len: u64,
        /// The most that is possible, in bytes.
        limit: u64,
    },
    /// An item of a call cannot be written as JSON, or is not of the type that is expected.
    #[error("an item is not what is expected: {0}")]
    Item(String),
    /// A [call](crate::call) has no answer.
    #[error(transparent)]
    Call(Box<CallError>),
    /// Something could not be done with a [channel](crate::channel).
    #[error(transparent)]
    Channel(#[from] ChannelError),
    /// Something could not be done on the [event bus](crate::net).
    #[error(transparent)]
    Bus(#[from] SdkError),
    /// A file could not be shared or fetched.
    #[error(transparent)]
    Blob(#[from] BlobError),
    /// Something could not be done with a [log](crate::log).
    #[error(transparent)]
    Log(#[from] LogError),
    /// There is no such [state](crate::fold).
    #[error(transparent)]
    Fold(#[from] FoldError),
    /// A [daemon](crate::daemon) cannot run, or has ended.
    #[error(transparent)]
    Daemon(#[from] DaemonError),
    /// No credit now; nothing was sent.
    #[error("no credit now")]
    Backpressure,
    /// The mesh was shut down.
    #[error("the mesh is shut down")]
    Shutdown,
}

/// What a node wants of a mesh with a root.
fn wish(name: &str) -> String {
    if name.is_empty() { "join this mesh".into() } else { format!("bear the name `{name}`") }
}

/// Who can revoke somebody.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// What the operating system answered: an [`io::Error`] that can be copied and compared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct SystemError {
    /// What kind of failure it is.
    pub kind: io::ErrorKind,
    text: String,
}

impl From<io::Error> for SystemError {
    fn from(error: io::Error) -> Self {
        Self { kind: error.kind(), text: error.to_string() }
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}

impl From<GrantError> for Error {
    fn from(error: GrantError) -> Self {
        Self::Config(error.to_string())
    }
}

impl From<net_shell::ports::Stopped> for Error {
    fn from(_: net_shell::ports::Stopped) -> Self {
        Self::Shutdown
    }
}

impl Error {
    /// Whether the same call may succeed later without a change of arguments. Of a [`CallError`] ask whether it [ran](CallError::ran).
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Dial(e) => matches!(e, DialError::TimedOut(_) | DialError::Unknown | DialError::TooMany(_)),
            Self::Disconnected(r) => {
                matches!(r, DownReason::Unreachable | DownReason::Restarted)
            }
            Self::Stream(e) => matches!(e, StreamError::TooMany(_)),
            Self::Channel(e) => e.is_retryable(),
            Self::Blob(e) => e.is_retryable(),
            Self::Log(e) => e.is_retryable(),
            Self::Fold(e) => e.is_retryable(),
            Self::Daemon(e) => e.is_retryable(),
            Self::Bus(e) => e.is_retryable(),
            Self::Backpressure | Self::LookUp { .. } => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::AdapterError;

    /// What `main` prints for an error that it returns, is what people are to read.
    #[test]
    fn errors_are_values_with_one_text() {
        fn check<E: std::error::Error + Clone + PartialEq>(error: E, text: &str) {
            assert_eq!(error.clone(), error);
            assert_eq!((format!("{error:?}"), error.to_string()), (text.into(), text.into()));
        }
        let taken = io::Error::from(io::ErrorKind::AddrInUse);
        let addr = SocketAddr::from(([127, 0, 0, 1], 7));
        check(Error::Bind { addr, source: taken.into() }, "cannot bind 127.0.0.1:7: address in use");
        check(
            Error::Dial(DialError::Refused(1)),
            "cannot connect: the peer refused the connection with code 1",
        );
        check(SdkError::from(AdapterError::Full("disk".into())), "the engine takes no more now: disk");
        check(AdapterError::Denied("password".into()), "denied: password");
        let json = serde_json::from_str::<u8>("x").expect_err("no number");
        check(SdkError::from(json), "serialization: expected value at line 1 column 1");
        check(Error::from(ChannelError::Shutdown), "the mesh is shut down");
    }

    /// A task may return it, whatever it does.
    #[test]
    fn all_errors_become_one() {
        fn task<E: Into<Error>>(error: E) -> impl std::error::Error + Send + Sync + 'static {
            Into::<Error>::into(error)
        }
        let text = |error: &dyn std::error::Error| error.to_string();
        assert_eq!(text(&task(ChannelError::Behind)), ChannelError::Behind.to_string());
        assert_eq!(text(&task(SdkError::NoRuntime)), SdkError::NoRuntime.to_string());
        assert_eq!(text(&task(GrantError::Empty)), format!("configuration: {}", GrantError::Empty));
        assert!(Error::from(ChannelError::Behind).is_retryable());
        assert!(Error::from(BlobError::Failed(crate::BlobFailure::Full)).is_retryable());
    }
}
