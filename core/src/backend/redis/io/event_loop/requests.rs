//! Requests on a loop's connection, and the callers that are notified of grants there.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::{LoopConnection, Open, State};
use crate::backend::redis::command::Command;
use crate::backend::redis::io::until;
use crate::backend::redis::listeners::Listener;
use crate::backend::redis::protocol::{Call, Speaker};
use crate::backend::redis::purpose::{Purpose, answer_from};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::server::Server;
use crate::backend::redis::wire::{RequestId, Times, Wire};
use crate::backend::{Answer, Claim, Done, ENGINE, Pipeline, Released};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};

impl LoopConnection {
    /// Has this connection notified of grants itself from the next wait on, as a caller had to
    /// wait.
    pub(super) fn begin_listening(&self, server: &Server) {
        // Called without the state locked, as it looks at the engine's connection.
        let listener = server.another_listener();
        let mut state = self.state();
        if state.open.is_some()
            && state.listener.is_none()
            && let Some(listener) = listener
        {
            let deadline = Moment::now() + server.connect_timeout;
            self.subscribe(&mut state, listener, false, &server.speaker, deadline);
        }
    }

    fn subscribe(
        &self,
        state: &mut State,
        listener: Listener,
        messages_only: bool,
        speaker: &Speaker,
        deadline: Moment,
    ) {
        let Some(Open { wire, .. }) = &mut state.open else { return };
        let (alone, times) = (!wire.is_busy(), until(deadline));
        let channels = listener.subscriptions(speaker);
        if messages_only {
            wire.subscribe_only(&channels, times);
        } else {
            wire.subscribe(&channels, times);
        }
        state.listener = Some(listener);
        self.send(state, alone, deadline);
    }

    /// Has this connection notified of grants, and returns when the server has confirmed that. With
    /// `messages_only`, only messages come on it from here on: with RESP2 there is no other way.
    pub(in crate::backend::redis) fn listen(
        &self,
        listener: Listener,
        messages_only: bool,
        speaker: &Speaker,
        deadline: Moment,
    ) -> impl Future<Output = Result<()>> + use<> {
        let (send, confirmed) = oneshot::channel();
        let mut state = self.state();
        // A connection that is closed would never confirm, and never drop the sender either.
        state.subscribing = state.open.is_some().then_some(send);
        self.subscribe(&mut state, listener, messages_only, speaker, deadline);
        answer_from(confirmed)
    }

    /// Has the server notify us when the slot of a channel goes to another server. In exchange, the
    /// channel `dropped` is not watched any more.
    pub(in crate::backend::redis) fn watch_slot(
        &self,
        channel: &str,
        dropped: Option<String>,
        deadline: Moment,
    ) {
        let mut state = self.state();
        let Some(Open { wire, .. }) = &mut state.open else { return };
        let alone = !wire.is_busy();
        wire.watch_slot(channel, until(deadline));
        if let Some(dropped) = dropped {
            wire.unwatch_slot(dropped, until(deadline));
        }
        self.send(&mut state, alone, deadline);
    }

    /// Calls a script, for a task.
    pub(in crate::backend::redis) fn call(
        &self,
        call: Call,
        deadline: Moment,
    ) -> impl Future<Output = Result<Reply>> + Send + use<> {
        let call = match self.server.upgrade() {
            Some(server) => server.with_text_once(call),
            None => call,
        };
        let answer = self.ask(deadline, |wire, times, purpose| {
            wire.call(call, times, purpose);
        });
        answer_from(answer)
    }

    /// Sends a plain command, for a task.
    pub(in crate::backend::redis) fn command(
        &self,
        command: &Command,
        deadline: Moment,
    ) -> impl Future<Output = Result<Reply>> + Send + use<> {
        let answer =
            self.ask(deadline, |wire, times, purpose| wire.command(command, times, purpose));
        answer_from(answer)
    }

    fn ask(
        &self,
        deadline: Moment,
        put: impl FnOnce(&mut Wire<Purpose>, Times, Purpose),
    ) -> oneshot::Receiver<Result<Reply>> {
        let (send, answer) = oneshot::channel();
        let times = until(deadline);
        self.request(&mut self.state(), times, Purpose::Task(send), |wire, purpose| {
            put(wire, times, purpose);
        });
        answer
    }

    pub(super) fn put_release(
        &self,
        state: &mut State,
        call: Call,
        deadline: Moment,
        done: Done<Released>,
    ) -> Option<RequestId> {
        let times = until(deadline);
        self.request(state, times, Purpose::Release(done), |wire, purpose| {
            wire.call(call, times, purpose)
        })
    }
}

impl Pipeline for LoopConnection {
    fn attempt(
        &self,
        claim: &Arc<Claim>,
        queue: bool,
        deadline: Moment,
        done: Done<Answer>,
    ) -> u64 {
        let Some(server) = self.server.upgrade() else {
            done(Err(Error::closed()));
            return 0;
        };
        let call = server.with_text_once(server.speaker.acquire(claim, queue, server.mode()));
        let times = until(deadline);
        let purpose = Purpose::Attempt { server, claim: claim.clone(), sent: times.sent, done };
        let put = |wire: &mut Wire<_>, purpose| wire.call(call, times, purpose);
        self.request(&mut self.state(), times, purpose, put).map_or(0, |RequestId(id)| id)
    }

    fn listener(&self) -> u32 {
        self.state().listener.as_ref().map_or(ENGINE, Listener::number)
    }

    fn give_up(&self, request: u64) {
        // If the request was answered, its outcome is delivered, and its receiver drops it.
        self.withdraw_attempt(RequestId(request));
    }

    fn release(&self, claim: &Claim, deadline: Moment, done: Done<Released>) {
        let Some(server) = self.server.upgrade() else {
            return done(Err(Error::closed()));
        };
        let call = server.with_text_once(server.speaker.release(claim));
        self.put_release(&mut self.state(), call, deadline, done);
    }
}
