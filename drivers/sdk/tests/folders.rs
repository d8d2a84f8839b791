//! Folders that are shared and fetched, on every runtime.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::common::{fresh, soon};
use net_sdk::folder::{Fetched, FolderEvent, LeftOut, Missing, Outcome};
use net_sdk::{BlobError, BlobId, Mesh, Peer, Result};

on_every_runtime! {
    a_folder_arrives_whole_and_a_second_time_nothing_is_sent
    only_what_changed_of_a_file_is_sent
    an_odd_entry_is_named_and_the_rest_arrives
    senders_of_equal_content_do_not_disturb_each_other
    a_fetch_that_is_given_up_again_and_again_resumes
    what_changes_after_it_was_shared_is_named
    what_is_gone_takes_nothing_of_a_limit
    what_is_shared_again_is_read_where_it_lies_now
    a_dry_run_tells_what_would_change_and_changes_nothing
    what_is_no_folder_is_refused
}

/// So many bytes that differ everywhere.
fn noise(len: u32, seed: u32) -> Vec<u8> {
    let mut state = seed | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state as u8
    };
    (0..len).map(|_| next()).collect()
}

/// Two nodes in one mesh, and how the second one is known to the first.
async fn two() -> Result<(Mesh, Mesh, [Peer; 1])> {
    let b = Mesh::builder().bind("127.0.0.1:0").start().await?;
    let a = Mesh::builder().bind("127.0.0.1:0").join(&b.invite()).start().await?;
    let peer = soon("b", a.connect(b.ticket())).await?;
    Ok((a, b, [peer]))
}

/// Everything below a folder: paths, content, and when files were changed.
fn tree(at: &Path) -> BTreeMap<PathBuf, Option<(Vec<u8>, SystemTime)>> {
    let (mut found, mut open) = (BTreeMap::new(), vec![at.to_path_buf()]);
    while let Some(folder) = open.pop() {
        for entry in fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(at).unwrap().to_path_buf();
            if path.is_dir() {
                open.push(path);
                found.insert(name, None);
            } else {
                let modified = path.metadata().unwrap().modified().unwrap();
                found.insert(name, Some((fs::read(&path).unwrap(), modified)));
            }
        }
    }
    found
}

/// Folders, empty and full; files, empty, small and of several chunks.
fn plant(at: &Path) {
    for folder in ["empty", "deep/er"] {
        fs::create_dir_all(at.join(folder)).unwrap();
    }
    fs::write(at.join("big"), noise(3_000_000, 1)).unwrap();
    fs::write(at.join("deep/copy"), noise(3_000_000, 1)).unwrap();
    fs::write(at.join("nothing"), "").unwrap();
    for n in 0..100u32 {
        fs::write(at.join("deep/er").join(format!("small-{n}")), noise(n * 50, n)).unwrap();
    }
}

/// Fetches a folder, and gives what became of each entry.
async fn fetch(
    a: &Mesh,
    id: BlobId,
    peer: &[Peer],
    into: &Path,
) -> (BTreeMap<String, Outcome>, Result<Fetched, BlobError>) {
    let (mut fetch, mut outcomes) = (a.fetch_folder(id, peer, into).begin(), BTreeMap::new());
    while let Some(event) = soon("what happens", fetch.next()).await {
        if let FolderEvent::Entry { path, outcome } = event {
            assert!(outcomes.insert(path.clone(), outcome).is_none(), "{path} is told twice");
        }
    }
    (outcomes, soon("the end", fetch.done()).await)
}

async fn a_folder_arrives_whole_and_a_second_time_nothing_is_sent(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    plant(&from);
    let (a, b, peer) = two().await?;
    let shared = soon("the folder is read", b.share_folder(&from)).await.unwrap();
    assert_eq!((shared.contents().folders, shared.contents().files), (4, 103));
    let (outcomes, fetched) = fetch(&a, shared.id(), &peer, &to).await;
    assert_eq!(fetched.unwrap().entries, 107);
    assert!(outcomes.values().all(|outcome| *outcome == Outcome::New), "{outcomes:?}");
    assert!(tree(&from) == tree(&to.join("from")), "it is not the same");
    assert_eq!(fs::read_dir(&to).unwrap().count(), 1, "something is left over");
    // Two files have the same content.
    assert!(shared.given() < 4_000_000, "{} bytes", shared.given());

    let before = shared.given();
    let (outcomes, fetched) = fetch(&a, shared.id(), &peer, &to).await;
    assert_eq!((fetched.unwrap().bytes, shared.given()), (0, before));
    assert!(outcomes.values().all(|outcome| *outcome == Outcome::Same), "{outcomes:?}");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn only_what_changed_of_a_file_is_sent(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-changed-{runtime}"));
    let (file, to) = (dir.join("file"), dir.join("to"));
    fs::create_dir_all(&to).unwrap();
    let mut data = noise(20_000_000, 3);
    fs::write(to.join("file"), &data).unwrap();
    drop(data.splice(9_000_000..9_000_000, *b"something new"));
    fs::write(&file, &data).unwrap();
    let (a, b, peer) = two().await?;
    let shared = soon("the file is read", b.share_folder(&file)).await.unwrap();
    let (outcomes, _) = fetch(&a, shared.id(), &peer, &to).await;
    assert_eq!(outcomes["file"], Outcome::Replaced);
    assert!(fs::read(to.join("file")).unwrap() == data);
    assert!(shared.given() <= 2 << 20, "{} bytes", shared.given());
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn an_odd_entry_is_named_and_the_rest_arrives(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-odd-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    fs::create_dir_all(&from).unwrap();
    // A folder is in the place of a file, and a file in that of a folder.
    fs::create_dir_all(from.join("folder")).unwrap();
    fs::create_dir_all(to.join("from/file")).unwrap();
    fs::write(to.join("from/folder"), "here").unwrap();
    for name in ["file", "folder/inside", "good"] {
        fs::write(from.join(name), name).unwrap();
    }
    // Elsewhere there are no such names.
    let odd = if cfg!(target_os = "linux") { 3 } else { 0 };
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::ffi::OsStrExt;
        std::os::unix::fs::symlink("good", from.join("link")).unwrap();
        std::os::unix::fs::symlink("/etc", from.join("out")).unwrap();
        fs::write(from.join("Icon\r"), "").unwrap();
        fs::write(from.join(std::ffi::OsStr::from_bytes(b"caf\xe9")), "").unwrap();
    }
    let (a, b, peer) = two().await?;
    let shared = soon("the folder is read", b.share_folder(&from)).await.unwrap();
    assert_eq!(shared.left_out().len(), odd, "{:?}", shared.left_out());
    assert_eq!(shared.left_out().iter().filter(|(_, why)| *why == LeftOut::Link).count(), odd / 3);
    let (outcomes, fetched) = fetch(&a, shared.id(), &peer, &to).await;
    assert!(matches!(fetched, Err(BlobError::Incomplete { missing: 3, .. })), "{fetched:?}");
    for name in ["from/file", "from/folder", "from/folder/inside"] {
        assert_eq!(outcomes[name], Outcome::Missing(Missing::Occupied), "{name}");
    }
    assert_eq!(fs::read(to.join("from/good")).unwrap(), b"good");
    #[cfg(target_os = "linux")]
    assert_eq!(fs::read_link(to.join("from/link")).unwrap(), Path::new("good"));
    assert_eq!(fs::read(to.join("from/folder")).unwrap(), b"here");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn senders_of_equal_content_do_not_disturb_each_other(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-equal-{runtime}"));
    let (to, content) = (dir.join("to"), noise(400_000, 9));
    for day in ["monday", "tuesday"] {
        fs::create_dir_all(dir.join(day)).unwrap();
        for n in 0..30 {
            let content = if n % 3 == 0 { &[][..] } else { &content[..] };
            fs::write(dir.join(day).join(format!("file-{n}")), content).unwrap();
        }
    }
    let (a, b, peer) = two().await?;
    let monday = soon("monday is read", b.share_folder(dir.join("monday"))).await.unwrap();
    let tuesday = soon("tuesday is read", b.share_folder(dir.join("tuesday"))).await.unwrap();
    // The same folder twice, too.
    let begin = |id| a.fetch_folder(id, &peer, &to).begin();
    let all = [monday.id(), tuesday.id(), monday.id()].map(begin);
    for fetch in all {
        soon("a folder", fetch.done()).await.unwrap();
    }
    for day in ["monday", "tuesday"] {
        assert!(tree(&dir.join(day)) == tree(&to.join(day)), "{day} is not the same");
    }
    assert_eq!(fs::read_dir(&to).unwrap().count(), 2, "something is left over");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn a_fetch_that_is_given_up_again_and_again_resumes(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-given-up-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    plant(&from);
    fs::write(from.join("large"), noise(40_000_000, 5)).unwrap();
    let (a, b, peer) = two().await?;
    let shared = soon("the folder is read", b.share_folder(&from)).await.unwrap();
    // Each gets a little further than the one before.
    for more in 1..8 {
        let (mut fetch, mut bytes) = (a.fetch_folder(shared.id(), &peer, &to).begin(), 0);
        while bytes < more * 5_000_000
            && let Some(event) = soon("what happens", fetch.next()).await
        {
            if let FolderEvent::Bytes(more) = event {
                bytes += more;
            }
        }
    }
    let (_, fetched) = fetch(&a, shared.id(), &peer, &to).await;
    fetched.unwrap();
    let mut got = tree(&to.join("from"));
    // The last one that was given up may still be writing.
    got.retain(|path, _| path.extension() != Some("part".as_ref()));
    assert!(tree(&from) == got, "it is not the same");
    // What is under way when one is given up is lost: at most the window of 16 MiB, eight times.
    assert!(shared.given() < 44_000_000 + 8 * (16 << 20), "{} bytes", shared.given());
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_changes_after_it_was_shared_is_named(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-late-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    fs::create_dir_all(&from).unwrap();
    for name in ["changes", "goes", "grows", "stays"] {
        fs::write(from.join(name), name).unwrap();
    }
    // As with a file that is mapped into memory: its time stays.
    let hide = |content| {
        fs::write(from.join("hides"), content).unwrap();
        let file = fs::File::options().write(true).open(from.join("hides")).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000)).unwrap();
    };
    hide("one");
    let (a, b, peer) = two().await?;
    let shared = soon("the folder is read", b.share_folder(&from).apart()).await.unwrap();
    hide("two");
    fs::write(from.join("changes"), "other").unwrap();
    fs::remove_file(from.join("goes")).unwrap();
    fs::write(from.join("grows"), "grows a lot").unwrap();
    // The clock of a file system may be slower than this test.
    let later = SystemTime::now() + Duration::from_secs(9);
    for name in ["changes", "grows"] {
        fs::File::options().write(true).open(from.join(name)).unwrap().set_modified(later).unwrap();
    }
    let (outcomes, fetched) = fetch(&a, shared.id(), &peer, &to).await;
    assert!(matches!(fetched, Err(BlobError::Incomplete { missing: 3, .. })), "{fetched:?}");
    for name in ["from/changes", "from/goes", "from/hides"] {
        assert_eq!(outcomes[name], Outcome::Missing(Missing::Changed), "{name}");
    }
    assert_eq!(fs::read(to.join("from/grows")).unwrap(), b"grows", "as it was when it was shared");
    assert_eq!(fs::read(to.join("from/stays")).unwrap(), b"stays");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

/// At this rate the file that is gone would take ten minutes.
async fn what_is_gone_takes_nothing_of_a_limit(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-gone-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    fs::create_dir_all(&from).unwrap();
    fs::write(from.join("goes"), noise(3_000_000, 1)).unwrap();
    fs::write(from.join("stays"), "stays").unwrap();
    let (a, b, peer) = two().await?;
    let shared = soon("the folder is read", b.share_folder(&from).limit(5_000)).await.unwrap();
    fs::remove_file(from.join("goes")).unwrap();
    let (outcomes, _) = fetch(&a, shared.id(), &peer, &to).await;
    assert_eq!(outcomes["from/goes"], Outcome::Missing(Missing::Changed));
    assert_eq!(outcomes["from/stays"], Outcome::New);
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_is_shared_again_is_read_where_it_lies_now(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-moved-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let (old, new) = (dir.join("old"), dir.join("new"));
    fs::write(&old, "content").unwrap();
    let (a, b, peer) = two().await?;
    let _first = soon("the file is read", b.share_folder(&old)).await.unwrap();
    fs::rename(&old, &new).unwrap();
    let second = soon("the file is read", b.share_folder(&new)).await.unwrap();
    soon("the file", a.fetch_folder(second.id(), &peer, dir.join("to"))).await.unwrap();
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn a_dry_run_tells_what_would_change_and_changes_nothing(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-dry-{runtime}"));
    let (from, to) = (dir.join("from"), dir.join("to"));
    plant(&from);
    fs::create_dir_all(to.join("from")).unwrap();
    fs::write(to.join("from/big"), "other").unwrap();
    fs::write(to.join("from/nothing"), "").unwrap();
    let before = tree(&to);
    let (a, b, peer) = two().await?;
    let no_copy = |found: &net_sdk::folder::Candidate<'_>| found.path == "from/deep/copy";
    let shared = soon("the folder is read", b.share_folder(&from).leave_out(no_copy)).await.unwrap();
    let (mut dry, mut outcomes) =
        (a.fetch_folder(shared.id(), &peer, &to).dry_run().begin(), BTreeMap::new());
    while let Some(event) = soon("what happens", dry.next()).await {
        if let FolderEvent::Entry { path, outcome } = event {
            outcomes.insert(path, outcome);
        }
    }
    soon("the end", dry.done()).await.unwrap();
    assert_eq!((outcomes.len(), shared.given()), (106, 0));
    assert_eq!(outcomes["from/big"], Outcome::Replaced);
    assert_eq!(outcomes["from/nothing"], Outcome::Same);
    assert_eq!(outcomes["from/deep/er/small-7"], Outcome::New);
    assert!(tree(&to) == before, "something was changed");
    // What is to be kept is.
    let kept = soon("the end", a.fetch_folder(shared.id(), &peer, &to).keep()).await;
    assert!(matches!(kept, Err(BlobError::Incomplete { missing: 1, why: Missing::Kept, .. })), "{kept:?}");
    assert_eq!(fs::read(to.join("from/big")).unwrap(), b"other");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

async fn what_is_no_folder_is_refused(runtime: &str) -> Result<()> {
    let dir = fresh(&format!("folders-none-{runtime}"));
    fs::create_dir_all(&dir).unwrap();
    let film = dir.join("film");
    fs::write(&film, "a film").unwrap();
    let (a, b, peer) = two().await?;
    let file = soon("the file is read", b.share_file(&film)).await.unwrap();
    let (_, fetched) = fetch(&a, file.id(), &peer, &dir.join("to")).await;
    assert!(matches!(fetched, Err(BlobError::Failed(_))), "{fetched:?}");
    let id = soon("the folder is read", b.share_folder(&film)).await.unwrap().id();
    let (_, fetched) = fetch(&a, id, &peer, &dir.join("to")).await;
    assert!(matches!(fetched, Err(BlobError::Refused { .. })), "{fetched:?}");
    let none = soon("the answer", b.share_folder(dir.join("none"))).await;
    assert!(matches!(&none, Err(BlobError::File { .. })), "{none:?}");
    fs::remove_dir_all(&dir).unwrap();
    Ok(())
}

#[cfg(unix)]
mod unix {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    on_every_runtime! {
        nothing_is_opened_to_others
        nothing_goes_through_a_link
        a_change_at_once_is_noticed
        holes_stay_holes
    }

    async fn nothing_is_opened_to_others(runtime: &str) -> Result<()> {
        let dir = fresh(&format!("folders-modes-{runtime}"));
        let (keys, to) = (dir.join("keys"), dir.join("to"));
        fs::create_dir_all(&keys).unwrap();
        for (name, mode) in
            [("private", 0o600), ("public", 0o644), ("run", 0o744), ("key", 0o400), ("later", 0o644)]
        {
            fs::write(keys.join(name), name).unwrap();
            set_mode(&keys.join(name), mode);
        }
        set_mode(&keys, 0o700);
        let (a, b, peer) = two().await?;
        let shared = soon("the folder is read", b.share_folder(&keys)).await.unwrap();
        soon("the folder", a.fetch_folder(shared.id(), &peer, &to)).await.unwrap();
        let got = to.join("keys");
        assert_eq!((mode(&got), mode(&got.join("private"))), (0o700, 0o600));
        assert_eq!((mode(&got.join("run")) & 0o111, mode(&got.join("key"))), (0o100, 0o400));
        // Those who could not enter the folder there cannot enter it here, either.
        set_mode(&got, 0o755);
        soon("the folder", a.fetch_folder(shared.id(), &peer, &to)).await.unwrap();
        assert_eq!(mode(&got), 0o700);
        // What is replaced was closed by somebody here.
        fs::write(got.join("public"), "other").unwrap();
        set_mode(&got.join("public"), 0o600);
        soon("the folder", a.fetch_folder(shared.id(), &peer, &to)).await.unwrap();
        assert_eq!(mode(&got.join("public")), 0o600);
        // What is closed at the sender is closed here, though its content is the same.
        set_mode(&got.join("later"), 0o644);
        set_mode(&keys.join("later"), 0o600);
        let shared = soon("the folder is read", b.share_folder(&keys)).await.unwrap();
        soon("the folder", a.fetch_folder(shared.id(), &peer, &to)).await.unwrap();
        assert_eq!((mode(&got.join("later")), mode(&got.join("key"))), (0o600, 0o400));
        fs::remove_dir_all(&dir).unwrap();
        Ok(())
    }

    /// Whoever may write to the folder here, or sent something before, could put one there.
    async fn nothing_goes_through_a_link(runtime: &str) -> Result<()> {
        let dir = fresh(&format!("folders-links-{runtime}"));
        let (from, to, outside) = (dir.join("from"), dir.join("to"), dir.join("outside"));
        for folder in [&from.join("sub"), &to.join("from"), &outside] {
            fs::create_dir_all(folder).unwrap();
        }
        fs::write(from.join("sub/file"), "new").unwrap();
        fs::write(from.join("file"), "new").unwrap();
        fs::write(outside.join("file"), "old").unwrap();
        std::os::unix::fs::symlink(&outside, to.join("from/sub")).unwrap();
        std::os::unix::fs::symlink(outside.join("file"), to.join("from/file")).unwrap();
        let before = tree(&outside);
        let changed = outside.metadata().unwrap().modified().unwrap();
        let (a, b, peer) = two().await?;
        let shared = soon("the folder is read", b.share_folder(&from)).await.unwrap();
        let (outcomes, _) = fetch(&a, shared.id(), &peer, &to).await;
        for name in ["from/sub", "from/sub/file"] {
            assert_eq!(outcomes[name], Outcome::Missing(Missing::Occupied), "{name}");
        }
        assert_eq!(outcomes["from/file"], Outcome::Replaced, "the link itself");
        assert!(fs::symlink_metadata(to.join("from/file")).unwrap().is_file());
        assert!(tree(&outside) == before && outside.metadata().unwrap().modified().unwrap() == changed);
        fs::remove_dir_all(&dir).unwrap();
        Ok(())
    }

    /// Where the clock of a file system is slow, the second change has the time of the first.
    async fn a_change_at_once_is_noticed(runtime: &str) -> Result<()> {
        let dir = fresh(&format!("folders-at-once-{runtime}"));
        let (from, to) = (dir.join("from"), dir.join("to"));
        fs::create_dir_all(&from).unwrap();
        let changes = from.join("changes");
        // As if the clock stood still.
        let time = SystemTime::now() + Duration::from_secs(60);
        let change = |seed| {
            fs::write(&changes, noise(300_000, seed)).unwrap();
            fs::File::options().write(true).open(&changes).unwrap().set_modified(time).unwrap();
        };
        change(1);
        fs::write(from.join("stays"), noise(300_000, 2)).unwrap();
        let (a, b, peer) = two().await?;
        let shared = soon("the folder is read", b.share_folder(&from)).await.unwrap();
        change(3);
        let (outcomes, _) = fetch(&a, shared.id(), &peer, &to).await;
        // Taken for a liar, the sender could give nothing more.
        assert_eq!(outcomes["from/changes"], Outcome::Missing(Missing::Changed));
        assert_eq!(outcomes["from/stays"], Outcome::New);
        fs::remove_dir_all(&dir).unwrap();
        Ok(())
    }

    async fn holes_stay_holes(runtime: &str) -> Result<()> {
        let dir = fresh(&format!("folders-holes-{runtime}"));
        fs::create_dir_all(&dir).unwrap();
        let (file, to) = (dir.join("disk.img"), dir.join("to"));
        fs::write(&file, "boot").unwrap();
        fs::File::options().write(true).open(&file).unwrap().set_len(300 << 20).unwrap();
        let (a, b, peer) = two().await?;
        let shared = soon("the file is read", b.share_folder(&file)).await.unwrap();
        soon("the file", a.fetch_folder(shared.id(), &peer, &to)).await.unwrap();
        let got = to.join("disk.img").metadata().unwrap();
        assert_eq!(got.len(), 300 << 20);
        // Some file systems have no holes.
        let holes = file.metadata().unwrap().blocks() * 512 < 1 << 20;
        assert!(!holes || got.blocks() * 512 < 4 << 20, "{} bytes on the disk", got.blocks() * 512);
        assert!(shared.given() < 4 << 20, "{} bytes", shared.given());
        fs::remove_dir_all(&dir).unwrap();
        Ok(())
    }
}
