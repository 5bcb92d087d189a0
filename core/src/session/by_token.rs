//! Renews and releases a lease that only its owner token names.

use std::sync::Arc;
use std::time::Duration;

use super::{Session, Shared, asked};
use crate::backend::target::Target;
use crate::backend::{Claim, Interrupt, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::check_name;
use crate::decisions::by_token::{announcement, request, was_held};
use crate::decisions::machine::{Answered, Ask};
use crate::process::engine;
use crate::process::event_loop::EventLoop;

/// A request by an owner token. Its result says whether the token held the lock.
pub(crate) struct ByToken {
    session: Arc<Session>,
    ask: Ask,
    deadline: Moment,
    min_replicas: u32,
}

impl ByToken {
    /// The request that renews the lease for `ttl`, or releases it without one.
    pub(crate) fn new(
        shared: &Shared,
        name: &str,
        token: &str,
        ttl: Option<Duration>,
    ) -> Result<Self> {
        check_name(shared.prefix(), name)?;
        if matches!(shared.target, Target::ZooKeeper(_)) {
            let error = Error::new(
                ErrorKind::Unsupported,
                "a lease on ZooKeeper belongs to its session, so its token is of no use to another",
                "release it where it was acquired, or use Redis, PostgreSQL or a file",
            );
            return Err(error.at(name));
        }
        let ask = request(name, token, ttl, shared.min_replicas).map_err(|error| error.at(name))?;
        let session = shared.session()?;
        if let Some(signal) = announcement(&ask) {
            session.signalled(signal);
        }
        let deadline = Moment::now() + session.response_timeout;
        Ok(Self { session, ask, deadline, min_replicas: shared.min_replicas })
    }

    /// A release goes by the thread's own connection.
    pub(crate) fn block(self, interrupt: Option<Interrupt<'_>>) -> Result<bool> {
        match (&self.ask, self.session.backend.direct()) {
            (Ask::Release { claim }, Some(direct)) => {
                let mut never = || false;
                let answer = direct.release(claim, self.deadline, interrupt.unwrap_or(&mut never));
                self.released(claim, answer)
            }
            _ => engine::block_on_with(self.by_engine(), interrupt),
        }
    }

    /// A release goes by the loop's own connection, if that is open.
    pub(crate) fn begin(
        self,
        event_loop: &EventLoop,
        done: impl FnOnce(Result<bool>) + Send + 'static,
    ) {
        let Ask::Release { claim } = self.ask.clone() else { return self.spawn(done) };
        let session = self.session.clone();
        let Some(pipeline) = session.backend.pipeline(event_loop, &claim.name) else {
            return self.spawn(done);
        };
        let (sent, deadline) = (claim.clone(), self.deadline);
        let answered = move |answer: Result<Released>| match answer {
            // Unlike a pipeline, the engine repeats a release.
            Err(error) if error.is_ambiguous() => engine::spawn(async move {
                let answer = self.session.backend.release(&claim, true, deadline).await;
                done(self.released(&claim, answer));
            }),
            answer => done(self.released(&claim, answer)),
        };
        pipeline.release(&sent, deadline, Box::new(answered));
    }

    fn spawn(self, done: impl FnOnce(Result<bool>) + Send + 'static) {
        engine::spawn(async move { done(self.by_engine().await) });
    }

    async fn by_engine(self) -> Result<bool> {
        self.read(asked::perform(&*self.session.backend, &self.ask, self.deadline).await)
    }

    fn released(&self, claim: &Arc<Claim>, answer: Result<Released>) -> Result<bool> {
        if answer.is_ok() {
            self.session.backend.note_released(claim);
        }
        self.read(answer.map(Answered::Released))
    }

    fn read(&self, answer: Result<Answered>) -> Result<bool> {
        was_held(answer, self.min_replicas)
            .map_err(|error| error.at(self.ask.lock().unwrap_or_default()))
    }
}
