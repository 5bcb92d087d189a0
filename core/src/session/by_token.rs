//! Calls by token, which act on a lock through its owner token alone, for a thread or an event
//! loop. The machine makes the decisions. A release is sent on the caller's own connection.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::{CallerKind, CallerRequest, OutcomeReceiver, Session, Shared, TokenCallback};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::check_name;
use crate::decisions::machine::TokenRequest;
use crate::process::engine;
use crate::process::event_loop::EventLoop;
use crate::process::interrupt::Interrupt;

/// Starts the call. Returns the release request if the caller must send one itself.
fn start(
    shared: &Shared,
    request: TokenRequest<'_>,
    done: TokenCallback,
) -> Result<(Arc<Session>, Option<CallerRequest>)> {
    check_name(shared.prefix(), request.name)?;
    let request = TokenRequest { min_replicas: shared.min_replicas, ..request };
    let session = shared.session_even_if_closing()?;
    // Without the engine's timer, nothing would retry this call.
    engine::handle()?;
    let mut state = session.state();
    let call = state.next_call();
    state.machine.act_on_token(call, request, Moment::now()).map_err(|e| e.at(request.name))?;
    state.add_receiver(call, OutcomeReceiver::Token(done));
    let caller_request =
        session.process_output(state, CallerKind::CallWithCallback(call)).caller_request;
    Ok((session, caller_request))
}

/// Blocks until the call ends. After an interrupt, the call may continue in the background.
pub(crate) fn block(
    shared: &Shared,
    request: TokenRequest<'_>,
    mut interrupt: Option<Interrupt<'_>>,
) -> Result<Option<Duration>> {
    let (send, mut receive) = oneshot::channel();
    let (_, caller_request) = start(shared, request, Box::new(|result| drop(send.send(result))))?;
    if let Some(caller_request) = caller_request {
        let response = caller_request
            .call(false, interrupt.as_mut().map(|check| &mut **check as Interrupt<'_>))
            .response;
        caller_request.handle_release_response(response, CallerKind::Engine);
    }
    receive.try_recv().unwrap_or_else(|_| {
        let result = async { receive.await.unwrap_or_else(|_| Err(Error::closed())) };
        engine::block_on_with(result, interrupt)
    })
}

/// Starts the call, and runs `done` when it ends.
pub(crate) fn begin(
    shared: &Shared,
    event_loop: &EventLoop,
    request: TokenRequest<'_>,
    done: TokenCallback,
) -> Result<()> {
    let (session, caller_request) = start(shared, request, done)?;
    if let Some(caller_request) = caller_request {
        caller_request.release_on(session.transport.lane_of(event_loop, request.name));
    }
    Ok(())
}
