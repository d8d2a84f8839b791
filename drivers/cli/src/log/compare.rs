//! `net log compare`: whether the members of a replicated log have computed the same states.

use std::cmp::Reverse;
use std::time::Duration;

use net_sdk::fold::Verdict;
use net_sdk::{EntityId, Mesh};
use serde_json::json;

use super::replicated::{best, is_one, is_stranger, refused, survey};
use crate::args::LogCompare;
use crate::config::Config;
use crate::failure::{Code, Failure, Result};
use crate::output::{Output, printable};
use crate::visit;

/// For one fold. Its member waits up to a minute for each other one, and may lag itself.
const PATIENCE: Duration = Duration::from_secs(900);

/// The command. For each fold, the member compares that is furthest of those that have it open.
pub async fn run(args: LogCompare, config: &Config, output: Output) -> Result<()> {
    let work = async |mesh: &Mesh| {
        let answers = survey(mesh, &args.name).await?;
        is_one(&answers)?;
        let Some((_, status)) = best(&answers) else { return outcome(&[], false) };
        let mut members =
            Vec::from_iter(answers.iter().filter(|(node, it)| !is_stranger(status, **node, it)));
        members.sort_by_key(|(_, it)| Reverse((it.stall().is_none(), it.committed)));
        let mut all = Vec::new();
        'folds: for fold in if args.folds.is_empty() { &status.folds } else { &args.folds } {
            for (node, _) in &members {
                let call = mesh.connect(**node).await?.log(&args.name).compare(fold);
                if let Some(verdicts) = call.within(PATIENCE).await.map_err(refused)? {
                    show(mesh, (&args.name, fold), **node, &verdicts, output);
                    all.extend(verdicts.into_iter().map(|(_, verdict)| verdict));
                    continue 'folds;
                }
            }
            if !args.folds.is_empty() {
                let why = format!("No member that answers has `{}` open.", printable(fold));
                output.note(&why);
                all.push(Verdict::Unknown(why));
            }
        }
        outcome(&all, args.any_order)
    };
    visit::ask(&args.at, config, output, work).await
}

fn outcome(all: &[Verdict], is_any_order: bool) -> Result<()> {
    if all.contains(&Verdict::Different) {
        return Err(Failure::new(Code::Differs, "the states of some members differ")
            .remedy("see \"When states differ\" in the guide of replicated logs"));
    }
    if all.contains(&Verdict::Reordered) && !is_any_order {
        return Err(Failure::new(
            Code::Differs,
            "the states of some members differ in the order of their values",
        )
        .remedy("if that is only of a `HashSet`, say --any-order"));
    }
    let what = if !all.iter().all(|it| matches!(it, Verdict::Same | Verdict::Reordered | Verdict::Closed)) {
        "not all states could be compared"
    } else if all.iter().all(|it| *it == Verdict::Closed) {
        "no fold is open on two members"
    } else {
        return Ok(());
    };
    Err(Failure::new(Code::Partial, what)
        .remedy("try again when all members are up to date, and run the same version"))
}

fn show(
    mesh: &Mesh,
    (log, fold): (&str, &str),
    with: EntityId,
    verdicts: &[(EntityId, Verdict)],
    output: Output,
) {
    let member = |(node, verdict): &(EntityId, Verdict)| json!({"id": node.to_string(), "name": visit::name(mesh, *node), "verdict": verdict});
    let members = Vec::from_iter(verdicts.iter().map(member));
    output.emit(
        &json!({"event": "compared", "log": log, "fold": fold, "with": with.to_string(), "members": members}),
    );
    let nodes = Vec::from_iter(verdicts.iter().map(|(node, _)| visit::shown(mesh, *node)));
    let says = verdicts.iter().map(|(_, verdict)| printable(&verdict.to_string()));
    let rows = Vec::from_iter(nodes.iter().map(String::as_str).zip(says));
    output.table(&format!("{}, compared with that of {}", printable(fold), visit::shown(mesh, with)), &rows);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_succeeds_only_if_something_was_compared_and_nothing_left_out() {
        use Verdict::{Closed, Different, Reordered, Same, Version};
        let code = |all: &[Verdict]| outcome(all, true).err().map(|it| it.code);
        assert_eq!(code(&[Same, Reordered, Closed]), None);
        assert!(outcome(&[Reordered], false).is_err());
        assert_eq!(code(&[Version(2), Different]), Some(Code::Differs));
        assert_eq!([code(&[]), code(&[Closed]), code(&[Same, Version(2)])], [Some(Code::Partial); 3]);
    }
}
