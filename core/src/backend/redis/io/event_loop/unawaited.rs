//! Releases on a loop's connection that nobody waits for. Their holder goes on, and may block the
//! loop. So they are written at once, and the engine reads their answer if the loop does not: the
//! server may want the script's text, or the connection may have broken.

use std::sync::Weak;
use std::time::Duration;

use super::{LoopConnection, Open, State};
use crate::backend::redis::protocol::Call;
use crate::backend::redis::wire::RequestId;
use crate::backend::{Done, Released};
use crate::base::clock::Moment;
use crate::process::engine;
use crate::process::event_loop::{Connection, Ready};

/// The loop has so long to read such an answer itself.
const LOOK: Duration = Duration::from_millis(20);

/// What a connection remembers of them.
#[derive(Debug, Default)]
pub(super) struct Unawaited {
    /// The last one.
    last: Option<RequestId>,
    /// Whether only such releases were outstanding before it.
    was_alone: bool,
    /// Whether the engine is about to look for their answers.
    is_looked_at: bool,
}

impl State {
    /// Whether no caller waits for an answer here. Then there is nothing to gather a request with.
    pub(super) fn is_alone(&self) -> bool {
        let Unawaited { last, was_alone, .. } = self.unawaited;
        self.open.as_ref().is_some_and(|Open { wire, .. }| {
            !wire.is_busy() || was_alone && last == Some(wire.last_request())
        })
    }

    /// Whether this request, or an earlier one, has no answer yet.
    fn is_behind(&self, request: Option<RequestId>) -> bool {
        let wire = self.open.as_ref().map(|open| &open.wire);
        wire.zip(request).is_some_and(|(wire, request)| wire.is_behind(request))
    }
}

impl LoopConnection {
    /// Writes a release now, whatever else is gathered.
    pub(in crate::backend::redis) fn release_now(
        &self,
        call: Call,
        deadline: Moment,
        done: Done<Released>,
    ) {
        let mut state = self.state();
        state.unawaited.was_alone = state.is_alone();
        state.unawaited.last = self.put_release(&mut state, call, deadline, done);
        self.write_if_there_is_room(&mut state);
        if !std::mem::replace(&mut state.unawaited.is_looked_at, true) {
            engine::spawn(look_for_answers(self.me.clone(), state.unawaited.last));
        }
    }
}

/// Takes a turn in the loop's place whenever an answer is late, until none is outstanding.
async fn look_for_answers(connection: Weak<LoopConnection>, mut expected: Option<RequestId>) {
    loop {
        tokio::time::sleep(LOOK).await;
        let Some(connection) = connection.upgrade() else { return };
        let is_late = connection.state().is_behind(expected);
        if is_late {
            connection.turn(Ready { readable: true, writable: true, ended: false });
        }
        let mut state = connection.state();
        expected = state.unawaited.last;
        if !state.is_behind(expected) {
            state.unawaited.is_looked_at = false;
            return;
        }
    }
}
