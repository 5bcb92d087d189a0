//! Renews and releases a lease that only its owner token names.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::{Session, Shared, asked};
use crate::backend::target::Target;
use crate::backend::{Claim, Interrupt, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::check_name;
use crate::decisions::by_token::{announcement, request, was_held};
use crate::decisions::machine::{Answered, Ask};
use crate::decisions::release::Repetition;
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

    /// A release goes by the thread's own connection first.
    pub(crate) fn block(self, mut interrupt: Option<Interrupt<'_>>) -> Result<bool> {
        let mut repetition = Repetition::default();
        if let (Ask::Release { claim }, Some(direct)) = (&self.ask, self.session.backend.direct()) {
            let mut is_interrupted = || interrupt.as_mut().is_some_and(|asks| asks());
            let answer = direct.release(claim, self.deadline, &mut is_interrupted);
            if repetition.again(&answer).is_none() {
                return self.released(claim, answer);
            }
        }
        engine::block_on_with(self.by_engine(repetition), interrupt)
    }

    /// A release goes by the loop's own connection first, if that is open.
    pub(crate) fn begin(
        self,
        event_loop: &EventLoop,
        done: impl FnOnce(Result<bool>) + Send + 'static,
    ) {
        let (session, mut repetition) = (self.session.clone(), Repetition::default());
        let Ask::Release { claim } = self.ask.clone() else { return self.spawn(repetition, done) };
        let Some(pipeline) = session.backend.pipeline(event_loop, &claim.name) else {
            return self.spawn(repetition, done);
        };
        let (sent, deadline) = (claim.clone(), self.deadline);
        let answered = move |answer| match repetition.again(&answer) {
            Some(_) => self.spawn(repetition, done),
            None => done(self.released(&claim, answer)),
        };
        pipeline.release(&sent, deadline, Box::new(answered));
    }

    fn spawn(self, repetition: Repetition, done: impl FnOnce(Result<bool>) + Send + 'static) {
        engine::spawn(async move { done(self.by_engine(repetition).await) });
    }

    /// Repeats the request through an outage, until the deadline: no lease is left that would do so.
    async fn by_engine(self, mut repetition: Repetition) -> Result<bool> {
        loop {
            let backend = &*self.session.backend;
            let result = match &self.ask {
                Ask::Release { claim } => {
                    let sent = repetition.maybe_done();
                    self.released(claim, backend.release(claim, sent, self.deadline).await)
                }
                renewal => self.read(asked::perform(backend, renewal, self.deadline).await),
            };
            match repetition.again(&result) {
                Some(pause) if Moment::now() + pause < self.deadline => sleep(pause).await,
                _ => return result,
            }
        }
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
