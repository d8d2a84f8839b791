//! Why an attempt to send ended early, and whether another one may do.

use std::io;

use net_sdk::call::Cause;
use net_sdk::{CallError, Error};

use crate::failure::{Code, Failure};

/// Why an attempt ended early.
pub enum Cut {
    /// Another one may do.
    Interrupted(Failure),
    /// The receiver answers, and serves others.
    Busy,
    /// Nobody receives there. It may be about to.
    Nobody(Failure),
    /// None will do.
    For(Failure),
}

impl From<Error> for Cut {
    fn from(error: Error) -> Self {
        match error {
            // The receiver may be started again, whatever it said when it went.
            Error::Disconnected(_) | Error::Closed => Self::Interrupted(error.into()),
            _ if error.is_retryable() => Self::Interrupted(error.into()),
            _ => Self::For(error.into()),
        }
    }
}

impl From<Failure> for Cut {
    fn from(failure: Failure) -> Self {
        match failure.code {
            // A node that was named may have just begun.
            Code::Unreachable => Self::Interrupted(failure),
            _ => Self::For(failure),
        }
    }
}

impl From<io::Error> for Cut {
    fn from(error: io::Error) -> Self {
        Self::For(error.into())
    }
}

impl From<CallError> for Cut {
    fn from(error: CallError) -> Self {
        match error.cause() {
            Cause::Busy(_) => Self::Busy,
            Cause::NotFound => Self::Nobody(
                Failure::new(Code::Refused, "that node receives no files")
                    .remedy("run `net recv FOLDER` there, or name the node that does"),
            ),
            Cause::Refused(_, why) => {
                let what = crate::output::printable(&format!("the receiver refused: {why}"));
                Self::For(Failure::new(Code::Refused, what))
            }
            Cause::Server(_) => Self::Interrupted(Failure::new(Code::Unreachable, "the receiver broke off")),
            Cause::Failed(_) | Cause::Items(_) | Cause::Shutdown => {
                Self::Interrupted(Failure::new(Code::Unreachable, &error))
            }
            _ => Self::For(error.into()),
        }
    }
}
