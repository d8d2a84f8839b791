//! The key of a mesh's root, `net grant` and `net revoke`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use net_proto::authority::GrantSays;
use net_proto::identity::{base32, unbase32};
use net_sdk::{
    EntityId, Grant, Granting, Identity, Invite, Mesh, MeshBuilder, Resident, Revoked, Right, pred, rt,
};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::config::Config;
use crate::end::End;
use crate::failure::{Code, Failure, Result};
use crate::held::{Held, check, gives, kept, lengthened, list};
use crate::invite::Way;
use crate::output::{Output, several};
use crate::{args, state, visit};

/// So long the next node may take to say that it knows a grant.
const ARRIVES: Duration = Duration::from_secs(10);
/// Nodes that are named which do not know of a revocation; programs are told all.
const NAMED: usize = 16;

/// Of a grant that is for a node alone, though the operator has not just said so.
const ALONE: &str = "for the node alone, as some of its rights were: to give them all to the commands on its machine, too, use `net grant ID \
                     --pass-on --to INVITE`";

/// The key in a file: one line of base 32.
pub fn root(path: &Path) -> Result<Identity> {
    let cannot = |why: &dyn std::fmt::Display| {
        let remedy =
            "`net node --root FILE` makes the file, and with it the mesh that belongs to the key in it";
        Failure::failed(format_args!("cannot read the root's key in {}: {why}", path.display()))
            .remedy(remedy)
    };
    let text = fs::read_to_string(path).map_err(|why| cannot(&why))?;
    let seed = unbase32(text.trim()).and_then(|seed| <[u8; 32]>::try_from(seed).ok());
    Ok(Identity::from_seed(&seed.ok_or_else(|| cannot(&"it is damaged"))?))
}

/// The same; a new key if there is no file.
pub fn made_root(path: &Path) -> Result<Identity> {
    let mut options = fs::OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    match options.open(path) {
        Ok(mut file) => {
            file.write_all(format!("{}\n", base32(&rt::rng())).as_bytes())?;
            file.sync_all()?;
        }
        Err(why) if why.kind() == ErrorKind::AlreadyExists => {}
        Err(why) => return Err(Failure::failed(format_args!("cannot make {}: {why}", path.display()))),
    }
    root(path)
}

/// The way into the mesh of an invite, or of the node that runs here. If there is a root, it has to be its own.
pub async fn door(root: Option<&Identity>, to: Option<&str>, dir: &Path, output: Output) -> Result<Invite> {
    let door = visit::door(Way::new(to).through.as_deref(), dir, output).await?;
    if root.is_some_and(|root| door.mesh.id.0 != root.id().0) {
        return Err(Failure::usage("the mesh does not belong to the key of --root").remedy(
            "which mesh is meant --to says, or NET_INVITE, else it is that of the node which runs here",
        ));
    }
    Ok(door)
}

/// Says something in a mesh: `what` is told when `visitor` has heard who is there.
pub async fn say<F: Future<Output = Result<()>>>(
    visitor: MeshBuilder,
    door: &Invite,
    config: &Config,
    what: impl FnOnce(Mesh) -> F,
) -> Result<()> {
    let mesh = config.apply(visitor.join(door).accept(false)).start().await?;
    let said = async {
        mesh.connect(door).await?;
        visit::learn(&mesh).await?;
        what(mesh.clone()).await
    }
    .await;
    mesh.shutdown_within(visit::GOODBYE).await;
    said
}

/// The most hops that one grant of the root may have in place of these: by it nothing can be passed on more often than before. Nor does
/// the node get more of them from the root than it had from it, whatever others have told.
fn hops(root: EntityId, had: &[&Grant]) -> u8 {
    let most = |(right, name): (Right, &str)| {
        had.iter().filter(|grant| gives(grant, right, name)).map(|grant| grant.hops()).max()
    };
    let own = had.iter().filter(|grant| grant.by() == root).map(|grant| grant.hops()).max();
    let rights = had.iter().filter_map(|grant| grant.says().next()).flat_map(GrantSays::all);
    rights.filter_map(most).chain(own).min().unwrap_or(0)
}

/// Refuses a grant that may be passed on, if a handshake has no room for one more part below it.
fn leaves_room(root: &Identity, grant: &Grant) -> Result<()> {
    if grant.hops() == 0 || root.grant(grant.to()).join().under(grant).issue(rt::unix()).is_ok() {
        return Ok(());
    }
    let what =
        "this grant is so long that the node could not let in the commands and programs on its machine";
    Err(Failure::usage(what).remedy("name fewer or shorter names, or give it to the node --alone"))
}

/// `net grant`.
pub async fn grant(args: args::Grant, config: &Config, output: Output) -> Result<()> {
    let root = root(&args.root)?;
    let day = |days: u32| Duration::from_secs(86_400) * days;
    // A renewal is never refused for its length: the node would be out.
    let adds = !args.bear.is_empty() || args.rights.all().next().is_some();
    let issue = |granting: Granting<'_>, longer: &[Held<'_>]| -> Result<Grant> {
        let grant = granting.ttl(day(args.days)).issue(rt::unix()).map_err(Failure::usage)?;
        if adds {
            leaves_room(&root, &grant)?;
        }
        output.emit(&json!({
            "event": "grant", "id": grant.to().to_string(), "days": args.days, "grant": grant.to_string(),
            "lengthened": longer.iter().map(Held::object).collect::<Vec<_>>(),
        }));
        Ok(grant)
    };
    let mut granted = None;
    if let Some(node) = args.node {
        let granting = root.grant(node).join().hops(u8::from(!args.alone));
        let borne = args.bear.iter().map(|name| (Right::Bear, name.as_str()));
        let asked: Vec<_> = borne.chain(args.rights.all()).collect();
        let granting = asked.iter().fold(granting, |all, (right, name)| all.right(*right, name));
        if args.to.is_none() {
            output.say(issue(granting, &[])?.to_string());
            return Ok(());
        }
        granted = Some((node, granting, asked));
    }
    let dir = state::dir(args.dir.or_else(|| config.dir.clone()))?;
    let door = door(Some(&root), args.to.as_deref(), &dir, output).await?;
    // Only members tell of a grant. The root needs none.
    let visitor = Mesh::builder().identity(root.clone());
    if let Some((node, granting, asked)) = granted {
        let (by, issue) = (root.id(), &issue);
        return say(visitor, &door, config, |mesh| async move {
            // It takes the place of the one that was told before, and the node shows one of its grants: this has to give what it had, too,
            // for as long.
            let (had, shown, now) = (mesh.grants_of(node).await?, mesh.grant_of(node), rt::unix());
            // What a deputy has told stays in a grant of its own, and has no say in this one.
            let replaced: Vec<_> = had.iter().filter(|old| old.by() == by || Some(*old) == shown.as_ref()).collect();
            let told = replaced.iter().copied().filter(|old| Some(*old) != shown.as_ref());
            if let Some(ends) = told.map(Grant::ends).max().filter(|ends| *ends > now + day(args.days)) {
                let left = (ends - now).as_secs().div_ceil(86_400);
                let what = "the node was given something else that ends later, and this grant would take its place";
                return Err(Failure::usage(what).remedy(format_args!("give it for as long, with --days {left}")));
            }
            let is_said = args.alone || args.pass_on;
            if replaced.is_empty() && !is_said {
                let what = "no valid grant is known that the node shows or the root gave it, so it is not known whether it may pass on its rights";
                return Err(Failure::usage(what).remedy("say so, with --pass-on or --alone"));
            }
            let most = hops(by, &replaced);
            let stays_alone = !is_said && most == 0;
            let granting = granting.hops(if args.alone { 0 } else { most.max(u8::from(args.pass_on)) });
            if !args.reissue {
                check(by, &replaced, &asked, now, args.days)?;
            }
            let longer = lengthened(&replaced, now + day(args.days));
            let grant = issue(replaced.iter().fold(granting, |all, old| all.like(old)), &longer)?;
            output.say(grant.to_string());
            if !longer.is_empty() {
                output.note(format!("it lengthens {}", list(&longer, now)));
            }
            if stays_alone {
                output.note(format!("it is {ALONE}"));
            }
            if shown.is_none() {
                output.note("the grant that the node shows is not known here, so its rights are not included");
            }
            if shown.is_some_and(|shown| shown.ends() > grant.ends() && shown.hops() == 0 && grant.hops() > 0) {
                output.note(
                    "the node still shows its own grant, which ends later and is for the node alone. To let in the commands on its \
                     machine, use more --days",
                );
            }
            mesh.grant(&grant).await?;
            arrive(&mesh, vec![grant]).await
        })
        .await;
    }
    let soon = rt::unix() + day(args.renew.unwrap_or_default());
    let (by, issue, days) = (&root, &issue, args.days);
    say(visitor, &door, config, |mesh| async move {
        let (mut rows, mut told, mut failed) = (Vec::new(), Vec::new(), Ok(()));
        let known = mesh.nodes();
        for id in known.iter().copied() {
            let all = mesh.grants_of(id).await?;
            let (own, others): (Vec<_>, Vec<_>) = all.iter().partition(|grant| grant.by() == by.id());
            let looked_at = if own.is_empty() { &others } else { &own };
            if looked_at.iter().all(|old| old.ends() >= soon) {
                continue;
            }
            // One takes the place of all.
            let most = own.iter().max_by_key(|old| old.hops());
            let Some(again) = most.and_then(|old| old.again(by)) else {
                rows.push((format!("{id:?}"), "was let in by somebody else, who has to do it".to_string()));
                continue;
            };
            let again = again.hops(hops(by.id(), &own));
            let now = rt::unix();
            let longer = lengthened(&own, now + day(days));
            let again = match issue(own.iter().fold(again, |all, old| all.like(old)), &longer) {
                Ok(again) => again,
                // The others are renewed all the same.
                Err(why) => {
                    rows.push((format!("{id:?}"), why.what.clone()));
                    failed = Err(why);
                    continue;
                }
            };
            if let Err(why) = mesh.grant(&again).await {
                rows.push((format!("{id:?}"), why.to_string()));
                failed = Err(why.into());
                continue;
            }
            let loses_hop = again.hops() == 0 && most.is_some_and(|old| old.hops() > 0);
            let alone = if loses_hop { format!(", {ALONE}") } else { String::new() };
            told.push(again);
            let longer =
                if longer.is_empty() { String::new() } else { format!("\nlengthens {}", list(&longer, now)) };
            rows.push((format!("{id:?}"), format!("for {days} days from now on{alone}{longer}")));
        }
        let rows: Vec<_> = rows.iter().map(|(id, said)| (id.as_str(), said.clone())).collect();
        arrive(&mesh, told).await?;
        output.table(&several(rows.len() as u64, "grant"), &rows);
        let reached = unreached(&mesh, &known, output).await;
        failed.and(reached)
    })
    .await
}

/// Fails if a renewal that looked at these nodes, by id, has left out some. It knows only the subnets that it hears, but a revocation reaches all.
async fn unreached(mesh: &Mesh, known: &[EntityId], output: Output) -> Result<()> {
    let found = mesh.find_everywhere(pred!()).await;
    let is_left_out = |id: &EntityId| *id != mesh.id() && known.binary_search(id).is_err();
    let nodes: Vec<_> = found.nodes.iter().map(|node| node.id).filter(is_left_out).collect();
    let subnets = [found.silent, found.cut].concat();
    if nodes.is_empty() && subnets.is_empty() {
        return Ok(());
    }
    let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    output.emit(&json!({"event": "unreached", "nodes": ids, "subnets": subnets}));
    let whole = subnets.iter().map(|name| format!("the nodes of {name:?}"));
    let names: Vec<_> = whole.chain(nodes.iter().map(|id| format!("{id:?}"))).take(NAMED).collect();
    let more = if subnets.len() + nodes.len() > NAMED { ", and others: --json has all of them" } else { "" };
    let what =
        format!("the mesh has subnets that this did not reach. Not renewed: {}{more}", names.join(", "));
    Err(Failure::new(Code::Partial, what).remedy(
        "renew there, too, with --to and an invite from each, or `net revoke --older` shuts them out",
    ))
}

/// Waits until others know these grants: this node is gone in a moment, and nobody else would tell them.
async fn arrive(mesh: &Mesh, told: Vec<Grant>) -> Result<()> {
    let (all, mut known, mut asked) = (told.len(), 0, JoinSet::new());
    for grant in told {
        let mesh = mesh.clone();
        asked.spawn(async move { mesh.granted(&grant).await.is_some() });
    }
    while let Ok(Some(answer)) = tokio::time::timeout(ARRIVES, asked.join_next()).await {
        known += usize::from(answer.is_ok_and(|has| has));
    }
    if known == all {
        return Ok(());
    }
    let what = format!("no node says that it knows the grant, for {} of {all}", all - known);
    Err(Failure::new(Code::Unreachable, what).remedy(
        "it may have reached nobody: `net grant` with the same options makes and tells another one, and nothing is lost by that",
    ))
}

/// `net revoke --older`, through one node: whom the grant is for, and who knows it.
async fn older(
    mesh: &Mesh,
    root: &Identity,
    than: &str,
    through: EntityId,
    output: Output,
) -> Result<(EntityId, Revoked)> {
    let than =
        than.parse::<Grant>().map_err(|why| Failure::usage(format_args!("--older takes a grant: {why}")))?;
    let has = mesh.grants_of(through).await?;
    if !has.is_empty() && has.iter().all(|grant| grant.rests_on_older(&than)) {
        let what =
            "the node that is to tell the others is a member by an older grant, and would be out itself";
        return Err(Failure::usage(what).remedy("`net grant --renew 400` gives new grants to all members"));
    }
    let revoked = mesh.revoke_older(root, &than).await?;
    output.say(format!(
        "All older grants are over, and with them the membership of {}.",
        several(revoked.out().len() as u64, "node")
    ));
    Ok((than.to(), revoked))
}

/// `net revoke GRANT`: who knows it, and for programs the rights that the node keeps by other grants.
async fn one(mesh: &Mesh, by: &Identity, grant: &Grant, output: Output) -> Result<(Revoked, Vec<Value>)> {
    let has = mesh.grants_of(grant.to()).await?;
    let revoked = mesh.revoke_grant(by, grant).await?;
    output.say(format!("That grant of {} is over.", grant.to()));
    if revoked.out().contains(&grant.to()) {
        output.say("It joined by that, and is no member any more.");
        output.say(
            "If that was a renewal, an earlier grant may let it in again: revoke the node to keep it out.",
        );
        return Ok((revoked, Vec::new()));
    }
    let kept = kept(&has, grant);
    for same in kept.chunk_by(|a, b| a.by == b.by) {
        let Some(first) = same.first() else { continue };
        output.say(format!("It still has {} by another grant: {}", list(same, rt::unix()), first.by));
    }
    Ok((revoked, kept.iter().map(Held::object).collect()))
}

/// `net revoke`: it is over when every node says that it has it, or when time is.
pub async fn revoke(args: args::Revoke, config: &Config, output: Output) -> Result<()> {
    let root = args.root.as_deref().map(root).transpose()?;
    let dir = state::dir(args.dir.or_else(|| config.dir.clone()))?;
    let door = door(root.as_ref(), args.to.as_deref(), &dir, output).await?;
    // As somebody of its own: two with one identity would end each other's associations, and this may take a while.
    let (by, held, visitor) = match root {
        Some(root) => (root.clone(), None, Mesh::builder().root(&root)),
        None => {
            let host = Resident::of(&dir).await?;
            if door.mesh.id.root().is_some() && !host.lets_in(&door.mesh.id, rt::unix()) {
                let what =
                    format!("the node of {} let nobody in, and may not: it revokes nobody", dir.display());
                return Err(Failure::new(Code::Refused, what)
                    .remedy("who has the key of the root does, with --root FILE"));
            }
            let held = host.revokes_under(&door.mesh.id, rt::unix()).cloned();
            (host.identity().clone(), held, Mesh::builder().beside(&host))
        }
    };
    let (by, held, is_root, through) = (&by, held.as_ref(), args.root.is_some(), door.ticket.entity);
    say(visitor, &door, config, |mesh| async move {
        let mut keeps = Vec::new();
        let (node, mut revoked) = if args.older {
            older(&mesh, by, &args.node, through, output).await?
        } else if let Ok(grant) = args.node.parse::<Grant>() {
            let (revoked, rights) = one(&mesh, by, &grant, output).await?;
            keeps = rights;
            (grant.to(), revoked)
        } else {
            // Who has left, or was away for hours, is known to nobody by its name.
            let node = args.node.parse().or_else(|_| visit::named(&mesh, &args.node))?;
            // What they say of themselves is forgotten with them.
            let names: BTreeMap<_, _> =
                mesh.nodes().into_iter().map(|id| (id, visit::shown(&mesh, id))).collect();
            let revoked = match held {
                Some(held) => mesh.revoke_under(by, held, node).await?,
                None => mesh.revoke(by, node).await?,
            };
            let out = revoked.out();
            let others = out.iter().filter(|id| **id != node).filter_map(|id| names.get(id));
            let others: Vec<_> = others.map(String::as_str).collect();
            if revoked.stays_by().is_none() && (is_root || out.contains(&node)) {
                output.say(format!("{node} is no member any more."));
            } else {
                output.say(format!("What {} granted to {node} is over.", by.id()));
            }
            if !others.is_empty() {
                output.say(format!("With it went whom it let in: {}.", others.join(", ")));
            }
            (node, revoked)
        };
        let all = revoked.missing().len();
        let (progress, end) = (output.progress(), End::new());
        let bar = progress.count("know it", all as u64);
        let every = async {
            while revoked.next().await.is_some() {
                bar.add(1);
            }
        };
        tokio::select! {
            () = every => {}
            () = tokio::time::sleep(Duration::from_secs(args.within)) => {}
            () = end.asked() => {}
        }
        progress.clear();
        let (missing, known) = (revoked.missing(), all - revoked.missing().len());
        let object = |id: &EntityId| json!({"id": id.to_string(), "name": visit::name(&mesh, *id)});
        let told: Vec<_> = missing.iter().map(object).collect();
        let out: Vec<_> = revoked.out().iter().map(ToString::to_string).collect();
        let subnets = revoked.missing_subnets();
        output.emit(&json!({
            "event": "revoked", "id": node.to_string(), "out": out, "known": known, "missing": told,
            "subnets": subnets, "stays_by": revoked.stays_by().map(|id| id.to_string()), "keeps": keeps,
        }));
        let stays = revoked.stays_by().map(|other| format!("; {node} stays a member: {other} let it in"));
        let stays = stays.unwrap_or_default();
        if !subnets.is_empty() {
            // Any member can name a subnet.
            let subnets: Vec<_> = subnets.iter().take(NAMED).map(|name| format!("{name:?}")).collect();
            let subnets = subnets.join(", ");
            let what = format!("{known} of {all} nodes say that they know it, and not all of {subnets} were asked{stays}");
            let remedy = "they hear of it as soon as a gateway leads there. To ask them, say it again with --to and the \
                          invite of one of them";
            return Err(Failure::new(Code::Partial, what).remedy(remedy));
        }
        if missing.is_empty() {
            output.say(format!("All know it: {}.", several(all as u64, "node")));
            let Some(other) = revoked.stays_by() else { return Ok(()) };
            let what = format!("what {} granted to {node} is revoked, but it stays a member: {other} let it in", by.id());
            return Err(Failure::new(Code::Refused, what)
                .remedy("that one can revoke it, and so can whoever has the key of the root, with --root FILE"));
        }
        let names: Vec<_> = missing.iter().take(NAMED).map(|id| visit::shown(&mesh, *id)).collect();
        let more = if missing.len() > NAMED { ", and others: --json has all of them" } else { "" };
        let what =
            format!("{known} of {all} nodes say that they know it, and not {}{more}{stays}", names.join(", "));
        let told = if known == 0 {
            "it may have reached nobody"
        } else {
            "the others tell them as soon as they can be reached again; until then they may let it in"
        };
        Err(Failure::new(Code::Partial, what)
            .remedy(format_args!("{told}. The same command says it again, and asks")))
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_grant_in_place_of_several_lets_nothing_more_be_passed_on() {
        let [root, friend, node] = [1, 2, 3].map(|seed| Identity::from_seed(&[seed; 32]));
        let now = Duration::from_secs(1_800_000_000);
        let reads = |on, hops| root.grant(node.id()).join().read(on).hops(hops).issue(now).unwrap();
        let (wide, narrow) =
            ([reads("plant/*", 0), reads("plant/*", 2)], [reads("plant/7", 0), reads("plant/7", 1)]);
        assert_eq!(hops(root.id(), &[&wide[0], &narrow[1]]), 0);
        assert_eq!(hops(root.id(), &[&wide[1], &narrow[0]]), 2, "it could pass on all of that before");
        let held = root.grant(friend.id()).join().read("*").hops(2).issue(now).unwrap();
        let told = friend.grant(node.id()).join().read("*").hops(1).under(&held).issue(now).unwrap();
        assert_eq!([hops(root.id(), &[&told]), hops(root.id(), &[&told, &wide[0]])], [1, 0]);
    }
}
