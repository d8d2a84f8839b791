//! How a daemon goes from one node to another: never with two copies that run, and never without one that can.
//! `docs/protocol/handover.md` has the states, the bytes and the reasons.
//!
//! ```text
//! source  runs ──────────────▶ frozen ─────▶ ■ given ──────────▶ away
//!           │ offer  │ image     │ image     │ own        ▲ live
//!           ▼        ▼           ▼           ▼            │
//! target  expects ───────────────▶ ready ───▶ ■ taken ──▶ runs         ■ durable
//! ```
//!
//! A [`Chain`] proves who owns a daemon, and its [`Trail`] which way that has come. Each node has one [`Handover`] for it, which is source
//! and target in turn. Whoever drives that checks signatures, carries images, and keeps [`Title`]s.

mod chain;
mod deed;
mod machine;
mod parts;
mod refusal;
mod signed;
mod terms;
#[cfg(test)]
mod tests;
mod trail;
mod wire;

pub use chain::{Birth, Chain, DaemonId, MAX_OWNERS, OWNER};
pub use deed::{Deed, reign};
pub use machine::{AGAIN, Effect, FREEZE, Handover, Progress, Question, RESERVED, Resting};
pub use parts::{MAX_BATCH, Parts, batch, changed};
pub use refusal::{Failure, Refusal};
pub use terms::{Signed, Standing, Terms, Title, channel_of, republished};
pub use trail::Trail;
pub use wire::{Answer, Offer, Request, SERVICE};

/// Titles, requests and answers for tests and fuzzers: one of each kind.
#[doc(hidden)]
pub fn samples() -> ([Title; 3], [Request; 6], [Answer; 8]) {
    use crate::exchange::{BlobId, List};
    use crate::identity::{Identity, MeshId};

    let (mesh, [a, b]) = (MeshId([7; 32]), [1, 2].map(|n| Identity::from_seed(&[n; 32])));
    let born = Chain::born(&mesh, &a, 5, "total", 9, [3; 32]);
    let deed = Deed { epoch: 2, owner: b.id(), memory: 8, root: BlobId([4; 32]) };
    let given = born.give(&mesh, &a, 6, deed);
    let few = Terms { kind: "Total".into(), version: 1, ..Terms::default() };
    let all = Terms {
        is_durable: true,
        serves: true,
        reads: ["plant/*".into()].into(),
        publishes: ["total".into()].into(),
        tags: crate::mesh::index::caps().tag("sums"),
        on: "gpu".into(),
        needs: [("memory_mb".into(), 512)].into(),
        operators: [b.id()].into(),
        ..few.clone()
    };
    let title = |chain: &Chain, terms: &Terms, standing| Title {
        chain: chain.clone(),
        terms: terms.clone(),
        standing,
    };
    let titles = [
        title(&born, &few, Standing::Here),
        title(&given, &all, Standing::Given),
        title(&given, &few, Standing::Gone),
    ];
    let birth =
        Birth { name: "total".into(), operators: [b.id()].into(), parent: Some((born.id(), deed.root)) };
    let fork = Chain::new(&mesh, &a, 7, birth, 9, [5; 32]);
    let forced = fork.force(&mesh, &b, 8, Deed { epoch: (1 << 48) | 1, ..deed });
    let (daemon, mut list) = (born.id(), List::new());
    _ = list.add(b"three");
    let requests = [
        Request::Offer(Offer { attempt: 1, chain: born, terms: few }),
        Request::Image { daemon, attempt: 1, list, chunks: [(1, b"three".to_vec().into())].into() },
        Request::Own(Offer { attempt: 1, chain: given.clone(), terms: all }),
        Request::Cancel { daemon, attempt: 1 },
        Request::Where(daemon),
        Request::Force(forced),
    ];
    let answers = [
        Answer::Take { memory: 8 },
        Answer::Lacks([1, 3].into()),
        Answer::Ready(deed.root),
        Answer::Live,
        Answer::Owned { chain: given.clone(), runs: true },
        Answer::Refused(Refusal::NoKind),
        Answer::Refused(Refusal::NoRoom("memory_mb".into())),
        Answer::Kept { chain: given, memory: 9 },
    ];
    (titles, requests, answers)
}
