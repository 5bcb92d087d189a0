//! What the clones of a client share, over all the processes that it lives in.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;

use super::Session;
use crate::backend::Inspection;
use crate::backend::target::Target;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::{ClientOptions, check_name};
use crate::base::{token, url};
use crate::process::fork::{self, Native};
use crate::process::{engine, exit};

/// What the clones of a client share.
pub(crate) struct Shared {
    pub(crate) target: Target,
    pub(crate) options: ClientOptions,
    session: ArcSwap<Native<Arc<Session>>>,
    closed: AtomicBool,
    /// How many replicas must have a lock, unless its options say it.
    pub(crate) min_replicas: u32,
}

impl Session {
    fn open(target: &Target, options: &ClientOptions) -> Result<Arc<Self>> {
        if exit::is_ending() {
            // The clients are being closed; nobody would close this one.
            return Err(Error::closed());
        }
        let client_id = token::client_id()?;
        let session =
            Self::over(options.response_timeout, |sink| target.backend(options, &client_id, sink));
        session.state().machine.set_backend(target.kind());
        Ok(session)
    }
}

impl Shared {
    /// Checks URL and options; connects at the first use.
    pub(crate) fn new(url: &str, mut options: ClientOptions) -> Result<Self> {
        options.check()?;
        let url = url::parse(url)?;
        options.prefix = url.prefix_with(options.prefix)?;
        let min_replicas = url.min_replicas();
        let target = Target::new(url, &options)?;
        let session = Session::open(&target, &options)?;
        let session = ArcSwap::from_pointee(Native::new(session));
        let closed = AtomicBool::new(false);
        Ok(Self { target, options, session, closed, min_replicas })
    }

    /// Uses a test's own session.
    #[cfg(test)]
    pub(crate) fn take_over(&self, session: Arc<Session>) {
        self.session.store(Arc::new(Native::new(session)));
    }

    /// The session of this process; after a fork a new one, which connects on first use.
    pub(crate) fn session(&self) -> Result<Arc<Session>> {
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed());
        }
        fork::notice_stripping();
        loop {
            let current = self.session.load();
            if let Some(session) = current.get() {
                return Ok(session.clone());
            }
            let fresh = Arc::new(Native::new(Session::open(&self.target, &self.options)?));
            self.session.compare_and_swap(&*current, fresh);
        }
    }

    /// As [`session`](Self::session), for a call that the machine allows during the grace.
    pub(crate) fn session_even_if_closing(&self) -> Result<Arc<Session>> {
        self.session().or_else(|error| self.session.load().get().cloned().ok_or(error))
    }

    pub(crate) fn prefix(&self) -> &str {
        self.options.prefix.as_deref().unwrap_or("")
    }

    /// What a lock looks like.
    pub(crate) async fn inspect(&self, name: &str) -> Result<Inspection> {
        check_name(self.prefix(), name)?;
        let session = self.session()?;
        let owned = name.to_owned();
        let deadline = Moment::now() + session.response_timeout;
        engine::run(async move { session.backend.inspect(&owned, deadline).await })
            .await?
            .map_err(|error| error.at(name))
    }

    /// Takes a lock away from its holder; whether anybody held it.
    pub(crate) async fn force_release(&self, name: &str) -> Result<bool> {
        check_name(self.prefix(), name)?;
        let session = self.session()?;
        let owned = name.to_owned();
        let deadline = Moment::now() + session.response_timeout;
        engine::run(async move { session.backend.force_release(&owned, deadline).await })
            .await?
            .map_err(|error| error.at(name))
    }

    /// Closes the client in the background; what comes back waits for the end.
    pub(crate) fn begin_close(
        &self,
        grace: Duration,
    ) -> Option<impl Future<Output = ()> + Send + 'static> {
        self.closed.store(true, Ordering::Release);
        let session = self.session.load().get().cloned()?;
        // Without an engine there is nothing to close.
        let closing = engine::handle().ok()?.spawn(session.close_within(grace));
        Some(async move { drop(closing.await) })
    }
}
