//! Requests, and where their answers go.

use std::sync::Arc;

use tokio::sync::Notify;

use super::{Known, Manner, Session, Turned};
use crate::backend::{Answer, Backend, Claim, Released, Signal};
use crate::base::clock::Moment;
use crate::base::error::{Error, LossReason, Result};
use crate::base::options::whole_ms;
use crate::decisions::machine::{Answered, Ask, Caller, Purpose, Timed};
use crate::process::background::caught;
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::fork::Native;

/// Where the answer to a request goes. Dropped without an answer, it says that there is none.
#[derive(Debug)]
pub(crate) struct Asked {
    session: Native<Arc<Session>>,
    request: u64,
    purpose: Option<Purpose>,
    /// Set if the request is measured.
    timed: Option<Timed>,
    /// The call that carries the request itself. A request that is dropped without an answer ends the
    /// call, and nobody waits for that.
    pub(super) carrier: Option<u32>,
}

/// A request that its caller's own connection carries: an attempt or a release.
#[derive(Debug)]
pub(crate) struct Own {
    pub(crate) asked: Asked,
    pub(crate) claim: Arc<Claim>,
    /// Whether the claim may join the queue.
    pub(crate) queue: bool,
    pub(crate) deadline: Moment,
}

impl Asked {
    pub(super) fn new(
        session: &Arc<Session>,
        request: u64,
        purpose: Purpose,
        timed: Option<Timed>,
    ) -> Self {
        let session = Native::new(session.clone());
        Self { session, request, purpose: Some(purpose), timed, carrier: None }
    }

    /// `None` in a forked child.
    pub(super) fn session(&self) -> Option<&Arc<Session>> {
        self.session.get()
    }

    /// This was answered.
    pub(crate) fn answer(mut self, answer: Result<Answered>, manner: Manner<'_>) -> Turned {
        self.take(answer, manner)
    }

    fn take(&mut self, answer: Result<Answered>, manner: Manner<'_>) -> Turned {
        let (Some(session), Some(purpose)) = (self.session.get(), self.purpose.take()) else {
            return Turned::default();
        };
        let (mut state, now) = (session.state(), Moment::now());
        state.awaited -= 1;
        if let Some(timed) = self.timed {
            state.machine.request_ended(timed, &answer, now);
        }
        if !state.is_unwanted(self.request) {
            state.machine.answered(purpose, answer, &Known(&*session.backend), now);
        } else if let Purpose::Attempt { claim, .. } = purpose
            && !matches!(answer, Ok(Answered::Attempt(Answer::Busy { .. })))
        {
            state.machine.withdraw(claim, answer.is_err(), now);
        }
        session.follow(state, manner)
    }

    /// Has the engine ask.
    pub(super) fn by_engine(self, ask: Ask, deadline: Moment) {
        let given_up = match (&self.purpose, self.session.get()) {
            (Some(Purpose::Attempt { .. }), Some(session)) => {
                let given_up = Arc::new(Notify::new());
                session.state().attempts.insert(self.request, given_up.clone());
                Some(given_up)
            }
            _ => None,
        };
        engine::spawn(self.carry_out(ask, deadline, given_up));
    }

    async fn carry_out(self, ask: Ask, deadline: Moment, given_up: Option<Arc<Notify>>) {
        let Some(session) = self.session.get().cloned() else { return };
        // Even a panic must count as an answer, or it would be waited for without end.
        let answer = caught(perform(&*session.backend, &ask, deadline));
        let answer = match given_up {
            None => answer.await,
            // Dropped, an attempt undoes itself.
            Some(given_up) => tokio::select! {
                biased;
                answer = answer => answer,
                () = given_up.notified() => return,
            },
        };
        let answer = answer.and_then(|answer| answer).or_else(|error| unanswered(&ask, error));
        self.answer(answer, Manner::Engine);
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        let Some(purpose) = self.purpose.take() else { return };
        // In a forked child it is the parent's.
        let Some(session) = self.session.get() else { return };
        let (mut state, now) = (session.state(), Moment::now());
        state.awaited -= 1;
        let nobody = self.carrier.and_then(|call| state.forget_call(call));
        if !state.is_unwanted(self.request) {
            if let Purpose::Attempt { caller: Caller::Call(call), .. } = purpose {
                // Its connection has undone it.
                state.machine.drop_attempt(call, now);
            } else {
                let error = Error::unavailable("the request was dropped").maybe_done();
                let servers = Known(&*session.backend);
                state.machine.answered(purpose, Err(error), &servers, now);
            }
        }
        session.follow(state, Manner::Engine);
        drop(nobody);
    }
}

impl super::State {
    /// Whether the machine has given this attempt up. It is over now.
    fn is_unwanted(&mut self, request: u64) -> bool {
        if !self.attempts.is_empty() {
            self.attempts.remove(&request);
        }
        let at = self.unwanted.iter().position(|unwanted| *unwanted == request);
        at.map(|at| self.unwanted.swap_remove(at)).is_some()
    }
}

impl Own {
    /// This call's attempt was answered, and has named this listener.
    pub(super) fn attempted(
        self,
        call: u32,
        answer: Result<Answer>,
        listener: u32,
        manner: Manner<'_>,
    ) -> Turned {
        if listener != self.claim.heard_by
            && let Some(session) = self.asked.session()
        {
            session.state().machine.set_listener(call, listener);
        }
        let Self { mut asked, claim, .. } = self;
        let turned = asked.take(answer.map(Answered::Attempt), manner);
        if !turned.ended
            && turned.own.is_none()
            && let Some(session) = asked.session()
        {
            session.backend.note_waiting(&claim.name);
            if !session.backend.hears(listener) {
                session.signalled(Signal::ListenerLost(listener));
            }
        }
        turned
    }

    /// Has the engine make the attempt.
    pub(crate) fn attempt_by_engine(self) {
        let ask = Ask::Attempt { claim: self.claim, queue: self.queue };
        self.asked.by_engine(ask, self.deadline);
    }

    /// Sends the release for a holder that does not wait for the answer. It goes out before anything that the holder asks
    /// for next, and before the process ends, as far as that is possible without blocking.
    pub(super) fn send(self, event_loop: Option<&EventLoop>) {
        let Some(session) = self.asked.session.get().cloned() else { return };
        let (claim, deadline) = (self.claim.clone(), self.deadline);
        let done = move |answer| drop(self.released(answer, Manner::Engine));
        let sent = session.backend.send_release(event_loop, &claim, deadline, Box::new(done));
        if let Some(done) = sent {
            engine::begin(async move {
                done(session.backend.release(&claim, false, deadline).await);
            });
        }
    }

    /// Has the engine release; `sent` if a first request was not answered.
    pub(crate) fn release_by_engine(self, sent: bool) {
        engine::spawn(async move {
            let Some(session) = self.asked.session.get().cloned() else { return };
            let answer = caught(session.backend.release(&self.claim, sent, self.deadline)).await;
            self.released(answer.and_then(|answer| answer), Manner::Engine);
        });
    }

    /// The release was answered.
    pub(crate) fn released(self, answer: Result<Released>, manner: Manner<'_>) -> Turned {
        if let (Ok(_), Some(session)) = (&answer, self.asked.session.get()) {
            session.backend.note_released(&self.claim);
        }
        self.asked.answer(answer.map(Answered::Released), manner)
    }
}

/// Asks the backend.
async fn perform(backend: &dyn Backend, ask: &Ask, deadline: Moment) -> Result<Answered> {
    Ok(match ask {
        Ask::Attempt { claim, queue } => {
            if *queue {
                backend.note_waiting(&claim.name);
                backend.listen(Some(&claim.name), deadline).await?;
            }
            Answered::Attempt(backend.attempt(claim, *queue, deadline).await?)
        }
        Ask::Poll { claims } => {
            claims.first().inspect(|claim| backend.note_waiting(&claim.name));
            Answered::Poll(backend.poll(claims, deadline).await?)
        }
        Ask::Withdraw { claim } => {
            backend.withdraw(claim, deadline).await?;
            Answered::Done
        }
        Ask::Release { claim } => {
            let released = backend.release(claim, false, deadline).await?;
            backend.note_released(claim);
            Answered::Released(released)
        }
        Ask::Extend { claims } => {
            let answers = backend.extend(claims, deadline).await;
            Answered::Extended(claims.iter().cloned().zip(answers).collect())
        }
        Ask::Replicate { claims, wanted } => {
            let answers = backend.replicate(claims, *wanted, deadline).await;
            Answered::Replicated(claims.iter().cloned().zip(answers).collect())
        }
        Ask::Turn { claim } => Answered::Turn(backend.turn(claim, deadline).await?),
        Ask::LetLapse { claim, keep } => {
            if let Some(keep) = keep {
                let kept =
                    Claim { ttl_ms: claim.ttl_ms.max(whole_ms(*keep)), ..Claim::clone(claim) };
                let answer = backend.extend(&[Arc::new(kept)], deadline).await.pop();
                backend.let_lapse(claim, deadline).await?;
                match answer {
                    Some(Ok(Some(_))) => {}
                    Some(Err(error)) => return Err(error.wont_pass()),
                    Some(Ok(None)) | None => return Err(Error::lost(LossReason::Refused)),
                }
            } else {
                backend.let_lapse(claim, deadline).await?;
            }
            Answered::Done
        }
        Ask::Inspect { name } => Answered::Seen(backend.inspect(name, deadline).await?),
        Ask::ForceRelease { name } => {
            let found = backend.force_release(name, deadline).await?;
            Answered::Released(if found { Released::Freed } else { Released::NotHeld })
        }
        Ask::ReleaseHolder { name, holder } => {
            let found = backend.release_holder(name, holder, deadline).await?;
            Answered::Released(if found { Released::Freed } else { Released::NotHeld })
        }
        Ask::Expire(request) => Answered::Expiry(backend.expire(request, deadline).await?),
    })
}

/// The answer if there is none: each lease of a request hears of it.
fn unanswered(ask: &Ask, error: Error) -> Result<Answered> {
    match ask {
        Ask::Extend { claims } => {
            let each = claims.iter().map(|claim| (claim.clone(), Err(error.clone())));
            Ok(Answered::Extended(each.collect()))
        }
        Ask::Replicate { claims, .. } => {
            let each = claims.iter().map(|claim| (claim.clone(), Err(error.clone())));
            Ok(Answered::Replicated(each.collect()))
        }
        _ => Err(error),
    }
}
