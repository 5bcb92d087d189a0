//! How a caller that blocks is interrupted, by Ctrl-C for example.

use std::time::Duration;

use crate::base::error::{Error, ErrorKind};

/// Returns whether a blocked caller wants to stop waiting. Called once per [`INTERRUPT_CHECK`].
pub(crate) type Interrupt<'a> = &'a mut (dyn FnMut() -> bool + Send);

/// How often a blocked thread checks for an interrupt: twice within the 100 ms that a
/// Ctrl-C may take.
pub(crate) const INTERRUPT_CHECK: Duration = Duration::from_millis(50);

pub(crate) fn interrupted() -> Error {
    Error::new(ErrorKind::Cancelled, "the wait was interrupted", "acquire again if still wanted")
}
