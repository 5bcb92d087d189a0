//! Waits until a lock has another holder. The machine makes the decisions.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::{CallerKind, OutcomeReceiver, Session, Shared};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::options::check_name;
use crate::process::engine;
use crate::process::fork::ProcessLocal;
use crate::protocol::Inspection;

/// Cancels a watch when it is dropped.
struct CancelOnDrop {
    session: ProcessLocal<Arc<Session>>,
    call: u32,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        let Some(session) = self.session.get() else { return };
        let mut state = session.state();
        if let Some(receiver) = state.remove_receiver(self.call) {
            state.machine.give_up(self.call, Moment::now());
            session.process_output(state, CallerKind::Engine);
            drop(receiver);
        }
    }
}

/// Waits until the id of the lock's first holder differs from `known`, as `Machine::watch` says.
/// Dropping the future cancels the watch.
pub(crate) fn changed(
    shared: &Shared,
    name: &str,
    known: Option<&str>,
) -> Result<impl Future<Output = Result<Inspection>> + Send + use<>> {
    check_name(shared.prefix(), name)?;
    let session = shared.session().map_err(|error| error.at(name))?;
    // Without the engine's timer, nothing would poll.
    engine::handle()?;
    let (sender, receiver) = oneshot::channel();
    let mut state = session.state();
    let call = state.begin_call(OutcomeReceiver::Watch(Box::new(|seen| drop(sender.send(seen)))));
    state.machine.watch(call, name, known, Moment::now());
    session.process_output(state, CallerKind::Engine);
    let cancel = CancelOnDrop { session: ProcessLocal::new(session), call };
    Ok(async move {
        let _cancel = cancel;
        receiver.await.unwrap_or_else(|_| Err(Error::closed()))
    })
}
