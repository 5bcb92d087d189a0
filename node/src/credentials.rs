//! Passes the core's calls of a credentials function to the event loop. They travel through the
//! port's queue, which does not keep the process alive.

use std::sync::mpsc;
use std::time::Duration;

use fencelock::{ClientOptions, Credentials};
use fencelock_bridge::Outcome;
use napi_derive::napi;

use crate::port::{NodeOutcome, Port};

/// How long a thread waits for JavaScript. The core stops waiting much earlier, so this only keeps
/// threads from piling up behind promises that never settle.
const THREAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A request to call a credentials function. Dropping it reports a failure.
#[napi]
#[derive(Debug)]
pub struct CredentialsRequest {
    source: u32,
    response: mpsc::Sender<Result<Credentials, String>>,
}

#[napi]
impl CredentialsRequest {
    /// The number of the function, from the client's options.
    #[napi(getter, catch_unwind)]
    pub fn source(&self) -> u32 {
        self.source
    }

    /// Reports the function's result. An empty user stands for the URL's.
    #[napi(catch_unwind)]
    pub fn resolve(&self, user: String, password: String) {
        // The thread may have stopped waiting.
        let _ = self.response.send(Ok(Credentials::new(user, password)));
    }

    /// Reports why the function has failed.
    #[napi(catch_unwind)]
    pub fn reject(&self, reason: String) {
        // The thread may have stopped waiting.
        let _ = self.response.send(Err(reason));
    }
}

/// Makes a client get its credentials from the JavaScript function with the number `source`.
pub(crate) fn with_credentials(options: ClientOptions, port: &Port, source: u32) -> ClientOptions {
    let outcomes = port.outcomes().clone();
    options.credentials(move || {
        let (response, result) = mpsc::channel();
        let request = CredentialsRequest { source, response };
        outcomes.send((0, Ok(Outcome::Custom(NodeOutcome::CredentialsWanted(request)))));
        result
            .recv_timeout(THREAD_TIMEOUT)
            .unwrap_or_else(|_| Err("it has not returned, or its thread has ended".to_owned()))
    })
}
