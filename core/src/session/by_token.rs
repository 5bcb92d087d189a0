//! Calls about a lock that only its token names, for a thread or an event loop. The machine decides;
//! the caller's own connection carries a release.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::{Manner, Own, Session, Shared, TokenCallback, Waiting};
use crate::backend::Interrupt;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::check_name;
use crate::decisions::machine::TokenRequest;
use crate::process::engine;
use crate::process::event_loop::EventLoop;

/// Begins the call. Returns its release if the caller is to send one.
fn start(
    shared: &Shared,
    request: TokenRequest<'_>,
    done: TokenCallback,
) -> Result<(Arc<Session>, Option<Own>)> {
    check_name(shared.prefix(), request.name)?;
    let request = TokenRequest { min_replicas: shared.min_replicas, ..request };
    let session = shared.session_even_if_closing()?;
    let mut state = session.state();
    let call = state.next_call();
    state.machine.act_on_token(call, request, Moment::now()).map_err(|e| e.at(request.name))?;
    state.await_call(call, Waiting::Token(done));
    let own = session.follow(state, Manner::Carrier(call)).own;
    Ok((session, own))
}

/// Blocks until the call ends. After an interrupt, it may go on in the background.
pub(crate) fn block(
    shared: &Shared,
    request: TokenRequest<'_>,
    mut interrupt: Option<Interrupt<'_>>,
) -> Result<Option<Duration>> {
    let (send, mut receive) = oneshot::channel();
    let (session, own) = start(shared, request, Box::new(|result| drop(send.send(result))))?;
    match (own, session.backend.direct()) {
        (Some(own), Some(direct)) => {
            let mut is_interrupted = || interrupt.as_mut().is_some_and(|asks| asks());
            let answer = direct.release(&own.claim, own.deadline, &mut is_interrupted);
            own.released(answer, Manner::Engine);
        }
        (Some(own), None) => own.release_by_engine(false),
        (None, _) => {}
    }
    receive.try_recv().unwrap_or_else(|_| {
        let result = async { receive.await.unwrap_or_else(|_| Err(Error::closed())) };
        engine::block_on_with(result, interrupt)
    })
}

/// Calls `done` at the end of the call.
pub(crate) fn begin(
    shared: &Shared,
    event_loop: &EventLoop,
    request: TokenRequest<'_>,
    done: TokenCallback,
) -> Result<()> {
    let (session, own) = start(shared, request, done)?;
    let Some(own) = own else { return Ok(()) };
    match session.backend.pipeline(event_loop, request.name) {
        Some(pipeline) => {
            let (claim, deadline) = (own.claim.clone(), own.deadline);
            let answered = move |answer| drop(own.released(answer, Manner::Engine));
            pipeline.release(&claim, deadline, Box::new(answered));
        }
        None => own.release_by_engine(false),
    }
    Ok(())
}
