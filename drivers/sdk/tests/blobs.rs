//! Files that several nodes share, on every runtime.

use std::fs;
use std::time::Duration;

use crate::common::{fresh, identity, soon, until};
use net_sdk::{BlobError, BlobRefusal, Guard, Mesh, Result, Right, rt};

on_every_runtime! {
    a_file_comes_from_two_nodes_of_which_one_changed_it
    a_fetch_that_is_given_up_again_and_again_ends_with_the_file
    what_nobody_gives_is_not_waited_for
    what_was_changed_since_is_not_waited_for
    what_is_shared_under_a_guarded_name_takes_a_grant
    who_fetches_passes_on_only_as_it_is_told
}

/// So many bytes that differ everywhere.
fn content(len: u32) -> Vec<u8> {
    (0..len).map(|n| (n ^ (n >> 8) ^ (n >> 16)) as u8).collect()
}

async fn a_file_comes_from_two_nodes_of_which_one_changed_it(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let (film, other, to) = (dir.join("film"), dir.join("other"), dir.join("to"));
    let data = content(2_500_000);
    fs::write(&film, &data).unwrap();
    fs::write(&other, &data).unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let c = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let honest = soon("the file is read", b.share_file(&film)).await.unwrap();
    let changed = soon("the other file is read", c.share_file(&other)).await.unwrap();
    assert_eq!((honest.id(), honest.size()), (changed.id(), 2_500_000));
    fs::write(&other, vec![0; data.len()]).unwrap();
    let peers = [soon("b", a.connect(b.ticket())).await?, soon("c", a.connect(c.ticket())).await?];
    soon("the file", a.fetch_file(honest.id(), &peers, &to)).await.unwrap();
    assert!(fs::read(&to).unwrap() == data, "the content is not what was shared");
    // Nothing else was left.
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 3);
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn a_fetch_that_is_given_up_again_and_again_ends_with_the_file(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-part-{runtime}"));
    fs::create_dir_all(dir.join("to")).unwrap();
    let (film, to) = (dir.join("film"), dir.join("to/film"));
    let data = content(8_000_000);
    fs::write(&film, &data).unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let shared = soon("the file is read", b.share_file(&film)).await.unwrap();
    let peer = [soon("b", a.connect(b.ticket())).await?];
    // A little later each time; the last one has as long as it needs.
    for time in 0..30 {
        drop(rt::timeout(Duration::from_millis(time), a.fetch_file(shared.id(), &peer, &to)).await);
    }
    soon("the file", a.fetch_file(shared.id(), &peer, &to)).await.unwrap();
    assert!(fs::read(&to).unwrap() == data, "the content is not what was shared");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_nobody_gives_is_not_waited_for(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-none-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let film = dir.join("film");
    fs::write(&film, "a film").unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let id = soon("the file is read", b.share_file(&film)).await.unwrap().id();
    let peer = soon("b", a.connect(b.ticket())).await?;
    // It is shared no more.
    let answer = soon("the answer", a.fetch_file(id, &[peer], dir.join("to"))).await;
    assert!(matches!(&answer, Err(BlobError::Refused { by, .. }) if *by == b.id()), "{answer:?}");
    let none = soon("the answer", b.share_file(dir.join("none"))).await;
    assert!(matches!(&none, Err(BlobError::File { .. })), "{none:?}");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_was_changed_since_is_not_waited_for(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-changed-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let film = dir.join("film");
    fs::write(&film, "a film").unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let shared = soon("the file is read", b.share_file(&film)).await.unwrap();
    // It is shorter now: that shows however slow the clock of the file system is.
    fs::write(&film, "film").unwrap();
    let peer = soon("b", a.connect(b.ticket())).await?;
    let answer = soon("the answer", a.fetch_file(shared.id(), &[peer], dir.join("to"))).await;
    assert!(matches!(answer, Err(BlobError::Refused { why: BlobRefusal::Unreadable, .. })), "{answer:?}");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

fn is_denied<T>(answer: &Result<T, BlobError>) -> bool {
    matches!(answer, Err(BlobError::Refused { why: BlobRefusal::Denied(_), .. }))
}

async fn what_is_shared_under_a_guarded_name_takes_a_grant(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-guarded-{runtime}"));
    fs::create_dir_all(dir.join("plans")).unwrap();
    let (film, to, ops) = (dir.join("film"), dir.join("to"), identity(9));
    fs::write(&film, "a film").unwrap();
    fs::write(dir.join("plans/plan"), "a plan").unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    b.guard("secret/*", Guard::new([Right::Read]).by(ops.id())).await?;
    let file = soon("the file is read", b.share_file(&film).under("secret/film")).await.unwrap();
    let folder = b.share_folder(dir.join("plans")).under("secret/plans");
    let folder = soon("the folder is read", folder).await.unwrap();
    // The content of the folder is a blob with this id.
    let inner = soon("the plan is read", a.share_file(dir.join("plans/plan"))).await.unwrap().id();
    let peer = [soon("b", a.connect(b.ticket())).await?];
    for id in [file.id(), folder.id(), inner] {
        let answer = soon("the answer", a.fetch_file(id, &peer, &to)).await;
        assert!(is_denied(&answer), "{answer:?}");
    }

    let grant = ops.grant(a.id()).in_mesh(b.mesh_id()).read("secret/*").issue(rt::unix()).expect("a grant");
    a.show(&grant).await?;
    // At once: the question may overtake the grant.
    soon("the file", a.fetch_file(file.id(), &peer, &to)).await.unwrap();
    assert_eq!(fs::read(&to).unwrap(), b"a film");
    soon("the folder", a.fetch_folder(folder.id(), &peer, dir.join("into"))).await.unwrap();
    assert_eq!(fs::read(dir.join("into/plans/plan")).unwrap(), b"a plan");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn who_fetches_passes_on_only_as_it_is_told(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("blobs-passed-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let (film, data) = (dir.join("film"), content(1_100_000));
    fs::write(&film, &data).unwrap();
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let joins = || Mesh::builder().bind("127.0.0.1:0").join(&b.invite());
    let (a, c, gone) = (joins().start().await?, joins().start().await?, joins().start().await?);
    let shared = soon("the file is read", b.share_file(&film)).await.unwrap();
    // The end is nowhere, and one peer never says so: fetches from these two do not end.
    fs::write(&film, &data[..data.len() - 1]).unwrap();
    let peers = [soon("b", a.connect(b.ticket())).await?, soon("gone", a.connect(gone.ticket())).await?];
    gone.shutdown().await;
    a.guard("film", Guard::new([Right::Read])).await?;
    let of_a = [soon("a", c.connect(a.ticket())).await?];
    let to = |name: &str| {
        fs::create_dir_all(dir.join(name)).unwrap();
        dir.join(name).join("film")
    };
    let has_some = |name: &str| {
        let mut parts = fs::read_dir(dir.join(name)).unwrap().flatten();
        parts.any(|part| part.metadata().is_ok_and(|part| part.len() > 0))
    };

    let plain = rt::spawn(a.fetch_file(shared.id(), &peers, to("plain")));
    until("a chunk has come", || has_some("plain")).await;
    let answer = soon("the answer", c.fetch_file(shared.id(), &of_a, to("c"))).await;
    assert!(matches!(answer, Err(BlobError::Refused { why: BlobRefusal::NotHere, .. })), "{answer:?}");

    let guarded = rt::spawn(a.fetch_file(shared.id(), &peers, to("guarded")).pass_on_under("film"));
    until("a chunk has come", || has_some("guarded")).await;
    let answer = soon("the answer", c.fetch_file(shared.id(), &of_a, to("c"))).await;
    assert!(is_denied(&answer), "{answer:?}");

    let open = rt::spawn(a.fetch_file(shared.id(), &peers, to("open")).pass_on());
    until("a chunk has come", || has_some("open")).await;
    let passed = rt::spawn(c.fetch_file(shared.id(), &of_a, to("c")));
    until("a chunk is passed on", || has_some("c")).await;
    for fetch in [plain, guarded, open, passed] {
        fetch.abort();
    }
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}
