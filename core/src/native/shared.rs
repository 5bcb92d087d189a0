//! The state that the clones of a client share, which also survives a fork.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use super::call::Call;
use super::session::{Caller, Session};
use super::target::Target;
use crate::base::error::{Error, Result};
use crate::base::options::ClientOptions;
use crate::client::{Command, Settings, parse_url};
use crate::process::engine;
use crate::process::fork::{self, ProcessLocal};

/// The configuration and the current session of a client, shared by its clones.
pub(crate) struct Shared {
    target: Target,
    options: ClientOptions,
    pub(crate) settings: Arc<Settings>,
    session: ArcSwap<ProcessLocal<Arc<Session>>>,
    closed: AtomicBool,
}

impl Shared {
    /// Validates the URL and the options. The client connects on first use.
    pub(crate) fn new(url: &str, mut options: ClientOptions) -> Result<Self> {
        let (url, defaults) = parse_url(url, &mut options)?;
        let target = Target::new(url, &options)?;
        let session = target.open(&options, defaults)?;
        let (settings, closed) = (session.settings.clone(), AtomicBool::new(false));
        let session = ArcSwap::from_pointee(ProcessLocal::new(session));
        Ok(Self { target, options, settings, session, closed })
    }

    /// Replaces the session with a test's.
    #[cfg(test)]
    pub(super) fn replace_session(&self, session: Arc<Session>) {
        self.session.store(Arc::new(ProcessLocal::new(session)));
    }

    /// The session of this process; after a fork a new one, which connects on first use.
    pub(crate) fn session(&self) -> Result<Arc<Session>> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        fork::detect_closed_descriptors();
        loop {
            let current = self.session.load();
            if let Some(session) = current.get() {
                return Ok(session.clone());
            }
            let fresh = self.target.open(&self.options, self.settings.defaults)?;
            self.session.compare_and_swap(&*current, Arc::new(ProcessLocal::new(fresh)));
        }
    }

    /// Starts a call in the session of this process.
    pub(crate) fn start(&self, command: Command<'_>, caller: Caller<'_>) -> Result<Call> {
        let session = self.session().or_else(|error| match (&command, self.session.load().get()) {
            // Holders may still finish their work during a grace period.
            (Command::ByToken(_), Some(session)) => Ok(session.clone()),
            _ => Err(error),
        });
        let session = session.map_err(|error| match command.lock() {
            Some(name) => error.at(name),
            None => error,
        });
        Call::start(session?, command, caller)
    }

    /// Closes the client in the background. The returned future waits until it is closed.
    pub(crate) fn begin_close(
        &self,
        close: Command<'static>,
    ) -> Option<impl Future<Output = ()> + Send + 'static> {
        self.closed.store(true, Ordering::Release);
        let session = self.session.load().get().cloned()?;
        // Without an engine there is nothing to close.
        let closing = engine::handle().ok()?.spawn(session.close_by(close));
        Some(async move { drop(closing.await) })
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(session) = self.session.load().get() {
            session.close_when_unused();
        }
    }
}
