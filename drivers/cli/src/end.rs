//! How the program is asked to end, and by when it has ended.
//!
//! Ctrl-C and SIGTERM mean the same: in a terminal, from a service manager, and for the first process of a
//! container, which gets no signal that it does not listen for. The first one asks. A command with something under
//! way brings it to its end, for [`LIMIT`]; every other ends at once. A second signal ends any command at once.

use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::outlet;

/// What is under way when the program is asked to end may take so long.
pub const LIMIT: Duration = Duration::from_secs(5);
/// After so long it ends whatever happens: containers are killed without a word after ten seconds.
const LAST: Duration = Duration::from_secs(9);

static ASKED: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

type Words = Box<dyn Fn() -> Option<String> + Send>;
/// What is lost if the program ends now.
static WORDS: Mutex<Option<Words>> = Mutex::new(None);

/// Listens from now on, in a thread of its own: whatever runtime a command has, and however busy it is.
pub fn listen() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut signals = {
        let _context = runtime.enter();
        Signals::new()?
    };
    let watch = async move {
        let mut code = signals.next().await;
        if ASKED.receiver_count() > 0 {
            ASKED.send_replace(true);
            code = tokio::time::timeout(LAST, signals.next()).await.unwrap_or(code);
        }
        let words = WORDS.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(lost) = words.as_ref().and_then(|words| words()) {
            outlet::ERR.line(&format!("net: ended before it was done: {lost}"));
        }
        outlet::drain();
        std::process::exit(code)
    };
    std::thread::Builder::new().name("signals".into()).spawn(move || runtime.block_on(watch))?;
    Ok(())
}

/// Held by a command for as long as something would be lost if the program ended.
pub struct End(watch::Receiver<bool>);

impl End {
    /// From now on the first signal only asks.
    pub fn new() -> Self {
        Self(ASKED.subscribe())
    }

    /// The same, and `words` say what is lost if the program ends all the same.
    pub fn telling(words: impl Fn() -> Option<String> + Send + 'static) -> Self {
        *WORDS.lock().unwrap_or_else(PoisonError::into_inner) = Some(Box::new(words));
        Self::new()
    }

    /// Waits until the program is asked to end; from then on it answers at once.
    pub async fn asked(&self) {
        // The other half is never dropped.
        _ = self.0.clone().wait_for(|asked| *asked).await;
    }

    /// Waits until the program was asked to end and [`LIMIT`] is over.
    pub async fn over(&self) {
        self.asked().await;
        tokio::time::sleep(LIMIT).await;
    }
}

#[cfg(unix)]
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn new() -> std::io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    /// The next one, as the exit code that shells give to it.
    async fn next(&mut self) -> i32 {
        tokio::select! {
            _ = self.interrupt.recv() => 130,
            _ = self.terminate.recv() => 143,
        }
    }
}

#[cfg(windows)]
struct Signals {
    interrupt: tokio::signal::windows::CtrlC,
    close: tokio::signal::windows::CtrlClose,
}

#[cfg(windows)]
impl Signals {
    fn new() -> std::io::Result<Self> {
        use tokio::signal::windows::{ctrl_c, ctrl_close};
        Ok(Self { interrupt: ctrl_c()?, close: ctrl_close()? })
    }

    /// The next one, as an exit code.
    async fn next(&mut self) -> i32 {
        tokio::select! {
            _ = self.interrupt.recv() => 130,
            _ = self.close.recv() => 143,
        }
    }
}
