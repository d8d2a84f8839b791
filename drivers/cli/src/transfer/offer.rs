//! What a sender and a receiver say to each other, in a call with items. `docs/protocol/exchange.md` has it.

use net_proto::exchange::Why;
use net_sdk::folder::{FolderEvent, Missing, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::output::Output;

/// The service that takes offers. Who may call it may send.
pub const SERVICE: &str = "inbox";

/// What is to be taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Offer {
    /// A folder that the sender shares.
    Folder {
        /// The id of its catalogue.
        catalogue: String,
        /// Nothing is to be changed, only told.
        dry_run: bool,
    },
    /// The bytes that the sender's items have.
    Pipe {
        /// What the file is to be called.
        name: String,
    },
}

/// What became of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Is {
    New,
    Replaced,
    Same,
    /// It is missing, as the sender changed it. It may be offered again.
    Changed,
    Missing,
}

/// What the receiver tells.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Said {
    /// All was compared.
    Begins { files: u64, bytes: u64, here: u64 },
    /// So many more bytes are here.
    Bytes(u64),
    /// An entry is settled.
    Entry {
        path: String,
        is: Is,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
    /// This catalogue is settled. Another one may follow.
    Settled { missing: u64 },
}

/// The answer, when all is settled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Received {
    pub entries: u64,
    pub missing: u64,
    pub bytes: u64,
}

impl Said {
    /// What is told of an event. `None`: nothing.
    pub fn of(event: FolderEvent) -> Option<Self> {
        Some(match event {
            FolderEvent::Begins { files, bytes, here } => Self::Begins { files, bytes, here },
            FolderEvent::Bytes(bytes) => Self::Bytes(bytes),
            FolderEvent::Entry { path, outcome } => {
                let (is, why) = match outcome {
                    Outcome::New => (Is::New, None),
                    Outcome::Replaced => (Is::Replaced, None),
                    Outcome::Same => (Is::Same, None),
                    // Wrong bytes come from a file that was changed while its time stayed.
                    Outcome::Missing(Missing::Changed | Missing::Refused(Why::Lied)) => {
                        (Is::Changed, Some(Missing::Changed.to_string()))
                    }
                    Outcome::Missing(why) => (Is::Missing, Some(why.to_string())),
                };
                Self::Entry { path, is, why }
            }
            _ => return None,
        })
    }
}

/// Tells programs what became of an entry.
pub fn tell(output: Output, path: &str, is: Is, why: Option<&str>) {
    if matches!(is, Is::Changed | Is::Missing) {
        output.emit(&json!({"event": "failed", "path": path, "is": is, "why": why}));
    } else {
        output.emit(&json!({"event": "verified", "path": path, "is": is}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_came_wrong_is_offered_again() {
        let outcome = Outcome::Missing(Missing::Refused(Why::Lied));
        let said = Said::of(FolderEvent::Entry { path: "a".into(), outcome });
        assert!(matches!(said, Some(Said::Entry { is: Is::Changed, .. })), "{said:?}");
    }

    /// Other programs say the same.
    #[test]
    fn offers_are_those_of_the_page() {
        let page = include_str!("../../../../docs/protocol/exchange.md");
        let offers =
            [Offer::Folder { catalogue: "ID".into(), dry_run: false }, Offer::Pipe { name: "NAME".into() }];
        let said = [
            Said::Begins { files: 3, bytes: 700, here: 200 },
            Said::Bytes(500),
            Said::Entry { path: "a/b".into(), is: Is::New, why: None },
            Said::Entry { path: "a/c".into(), is: Is::Missing, why: Some("there is no room for it".into()) },
            Said::Settled { missing: 1 },
        ];
        let texts = offers.iter().map(serde_json::to_string).chain(said.iter().map(serde_json::to_string));
        let answer = serde_json::to_string(&Received { entries: 4, missing: 1, bytes: 500 });
        for text in texts.chain([answer]) {
            let text = text.unwrap();
            assert!(page.contains(&format!("`{text}`")), "{text} is not in the page");
        }
    }
}
