//! The state that the clones of a client share, which also survives a fork.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;

use super::target::Target;
use super::{CallerKind, Session};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::label::default_label;
use crate::base::options::{ClientOptions, check_name};
use crate::base::{token, url};
use crate::process::fork::{self, ProcessLocal};
use crate::process::platform::NATIVE;
use crate::process::{engine, exit};
use crate::protocol::{Inspection, Released, Request, Response, release_outcome, why};

/// The configuration and the current session of a client, shared by its clones.
pub(crate) struct Shared {
    pub(crate) target: Target,
    pub(crate) options: ClientOptions,
    session: ArcSwap<ProcessLocal<Arc<Session>>>,
    closed: AtomicBool,
    /// The URL's `min_replicas`, which is the default for the client's locks.
    pub(crate) min_replicas: u32,
}

impl Session {
    fn open(target: &Target, options: &ClientOptions) -> Result<Arc<Self>> {
        if exit::is_ending() {
            // The process is exiting and has begun to close its clients, so this one would stay
            // open.
            return Err(Error::closed());
        }
        let client_id = token::client_id()?;
        let session = Self::with_transport(options.response_timeout, |sink| {
            target.transport(options, &client_id, sink)
        });
        session.state().machine.set_prefix(options.prefix.as_deref().unwrap_or(""));
        session.state().machine.set_url(&target.to_string());
        // A forked child opens a session of its own, and so gets its own process id.
        session.state().machine.set_default_label(default_label(&NATIVE));
        Ok(session)
    }
}

impl Shared {
    /// Validates the URL and the options. The client connects on first use.
    pub(crate) fn new(url: &str, mut options: ClientOptions) -> Result<Self> {
        options.check()?;
        let url = url::parse(url)?;
        options.prefix = url.prefix_with(options.prefix)?;
        let min_replicas = url.min_replicas();
        let target = Target::new(url, &options)?;
        let session = Session::open(&target, &options)?;
        let session = ArcSwap::from_pointee(ProcessLocal::new(session));
        let closed = AtomicBool::new(false);
        Ok(Self { target, options, session, closed, min_replicas })
    }

    /// Replaces the session with a test's.
    #[cfg(test)]
    pub(crate) fn replace_session(&self, session: Arc<Session>) {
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
            let fresh = Arc::new(ProcessLocal::new(Session::open(&self.target, &self.options)?));
            self.session.compare_and_swap(&*current, fresh);
        }
    }

    /// As [`session`](Self::session), for a call that the machine allows during the grace period.
    pub(crate) fn session_even_if_closing(&self) -> Result<Arc<Session>> {
        self.session().or_else(|error| self.session.load().get().cloned().ok_or(error))
    }

    pub(crate) fn prefix(&self) -> &str {
        self.options.prefix.as_deref().unwrap_or("")
    }

    /// Sends a request that bypasses the machine. `within` is its response timeout.
    pub(crate) async fn request(&self, request: Request, within: Duration) -> Result<Response> {
        let (session, deadline) = (self.session()?, Moment::now() + within);
        let lock = request.lock().map(str::to_owned);
        engine::run(async move {
            let response = session.transport.request(request, deadline).await.response;
            if let Some(lock) = lock {
                let mut state = session.state();
                state.machine.note_host_response(
                    &lock,
                    &response,
                    &session.servers(),
                    Moment::now(),
                );
                session.process_output(state, CallerKind::Engine);
            }
            response
        })
        .await?
    }

    /// Returns a lock's holders and its number of waiters.
    pub(crate) async fn inspect(&self, name: &str) -> Result<Inspection> {
        check_name(self.prefix(), name)?;
        match self
            .request(Request::Inspect { name: name.into() }, self.options.response_timeout)
            .await
        {
            Ok(Response::Inspection(seen)) => Ok(seen),
            response => Err(why(response).at(name)),
        }
    }

    /// Takes a lock away from its holder. Returns whether the lock was held.
    pub(crate) async fn force_release(&self, name: &str) -> Result<bool> {
        check_name(self.prefix(), name)?;
        let request = Request::ForceRelease { name: name.into() };
        let released = release_outcome(self.request(request, self.options.response_timeout).await);
        released.map(|how| how != Released::NotHeld).map_err(|error| error.at(name))
    }

    /// Closes the client in the background. The returned future waits until it is closed.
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
