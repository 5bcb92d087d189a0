//! Calls the program's credentials function before a connection is opened. Each call has a thread
//! of its own, as the function may block, or need an interpreter's lock.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use tokio::sync::Notify;

use crate::base::clock::Moment;
use crate::base::credentials::{CredentialCache, CredentialFunction, CredentialSource, Refresh};
use crate::base::options::ClientOptions;
use crate::process::signals::SignalMask;
use crate::process::threads::spawn_thread;

/// Fills one session's credential cache.
pub(crate) struct Refresher {
    function: CredentialFunction,
    /// The mask of the thread that has created the client.
    mask: SignalMask,
    cache: Arc<CredentialCache>,
    stored: Notify,
}

impl std::fmt::Debug for Refresher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Refresher").finish_non_exhaustive()
    }
}

impl Refresher {
    /// Returns `None` if the session's options have no function.
    pub(crate) fn new(options: &ClientOptions) -> Option<Arc<Self>> {
        let Some(CredentialSource::Function(function)) = options.credentials.clone() else {
            return None;
        };
        let cache = options.credential_cache.clone()?;
        Some(Arc::new(Self { function, mask: SignalMask::current(), cache, stored: Notify::new() }))
    }

    /// Waits for current credentials, for as long as a connection with this deadline can afford.
    pub(super) async fn refresh(self: &Arc<Self>, deadline: Moment) {
        loop {
            // Created first, so that it sees the result of a call that is already running.
            let stored = self.stored.notified();
            let Some(Refresh { call, until, is_last_wait }) =
                self.cache.prepare(deadline, Moment::now())
            else {
                return;
            };
            if let Some(call) = call {
                let refresher = self.clone();
                if let Err(error) = spawn_thread("fencelock-login", move || refresher.run(call)) {
                    let why = format!("no thread could be started for it: {error}");
                    return self.cache.store(call, Err(why), Moment::now());
                }
            }
            // After the last wait, the login uses the last credentials, or fails with the reason.
            let waited = tokio::time::timeout_at(until.to_tokio_instant(), stored).await;
            if waited.is_ok() || is_last_wait {
                return;
            }
        }
    }

    fn run(&self, call: u32) {
        let result =
            catch_unwind(AssertUnwindSafe(|| self.mask.run_without_sigpipe(&*self.function)));
        let result = result.unwrap_or_else(|_| Err("it panicked".to_owned()));
        self.cache.store(call, result, Moment::now());
        self.stored.notify_waiters();
    }
}
