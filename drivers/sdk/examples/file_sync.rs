//! Gets a folder from another machine, and later what has changed in it. The same code runs on tokio and on smol.
//!
//! ```sh
//! cargo run -p net-sdk --example file_sync -- serve FOLDER           # prints an invite
//! cargo run -p net-sdk --example file_sync -- pull INVITE FOLDER
//! ```
//!
//! With the feature `smol` it runs on smol. Nothing is deleted. `net send` and `net recv` do the same the other way round.

use std::path::PathBuf;

use net_sdk::folder::{FolderEvent, Outcome};
use net_sdk::{BlobId, Caller, Invite, Items, Mesh, Peer, Served};

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Who calls this gets the id of the folder.
const SERVICE: &str = "folder";

/// Shares `folder` with each caller as it is then, until the caller has it.
pub async fn serve(mesh: &Mesh, folder: PathBuf) -> Result<Served> {
    let node = mesh.clone();
    let share = move |_: Caller, (): (), items: Items| {
        let sharing = node.share_folder(&folder);
        async move {
            let shared = sharing.await?;
            items.send(&shared.id().to_string()).await?;
            while items.next().await?.is_some() {}
            Ok(())
        }
    };
    Ok(mesh.serve_items(SERVICE, share).await?)
}

/// Puts the folder that `peer` serves into `into`; answers what was new or changed.
pub async fn pull(mesh: &Mesh, peer: &Peer, into: PathBuf) -> Result<Vec<String>> {
    let call = peer.call::<()>(SERVICE, &()).items::<String>().await?;
    let id: BlobId = call.next().await?.ok_or("there is no folder")?.parse()?;
    let (mut fetch, mut changed) =
        (mesh.fetch_folder(id, std::slice::from_ref(peer), into).begin(), Vec::new());
    while let Some(event) = fetch.next().await {
        if let FolderEvent::Entry { path, outcome: Outcome::New | Outcome::Replaced } = event {
            changed.push(path);
        }
    }
    fetch.done().await?; // every entry is there, verified, and on disk
    call.answer().await?;
    Ok(changed)
}

async fn run() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args[..] {
        ["serve", folder] => {
            let mesh = Mesh::builder().start().await?;
            let _on = serve(&mesh, folder.into()).await?;
            println!("Secret, for those who may read the folder: {}", mesh.invite());
            std::future::pending().await
        }
        ["pull", invite, folder] => {
            let invite: Invite = invite.parse()?;
            let mesh = Mesh::builder().join(&invite).start().await?;
            let peer = mesh.connect(&invite).await?;
            for path in pull(&mesh, &peer, folder.into()).await? {
                println!("{path}");
            }
            mesh.shutdown().await;
            Ok(())
        }
        _ => Err("file_sync serve FOLDER, or file_sync pull INVITE FOLDER".into()),
    }
}

#[cfg(not(feature = "smol"))]
fn main() -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(run())
}

#[cfg(feature = "smol")]
fn main() -> Result<()> {
    smol::block_on(run())
}
