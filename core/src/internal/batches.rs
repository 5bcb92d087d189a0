//! Blocking calls on several leases. Every request is started before the first response is awaited.

use crate::base::error::{ErrorKind, Result};
use crate::blocking::Lease;
use crate::native::{Call, Caller};
use crate::process::interrupt::Interrupt;

impl Lease {
    /// Releases the leases together, and returns the result of each.
    ///
    /// # Errors
    ///
    /// `Cancelled` after an interrupt. The releases continue in the background.
    #[doc(hidden)]
    pub fn release_all(
        leases: &[&Self],
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Vec<Result<()>>> {
        // A thread's lane carries only one awaited request, so these take the shared connection.
        let calls = leases.iter().map(|lease| lease.0.begin_release(Caller::Background, None));
        let results = block_on_all(calls.collect(), interrupt)?;
        Ok(leases.iter().zip(results).map(|(lease, result)| lease.0.end_release(result)).collect())
    }

    /// Renews the leases together, and returns the result of each.
    ///
    /// # Errors
    ///
    /// `Cancelled` after an interrupt.
    #[doc(hidden)]
    pub fn renew_all(
        leases: &[&Self],
        interrupt: Option<Interrupt<'_>>,
    ) -> Result<Vec<Result<()>>> {
        block_on_all(leases.iter().map(|lease| lease.0.renewal().map(Some)).collect(), interrupt)
    }
}

/// Waits for each call in turn. `None` stands for one that needed no request.
fn block_on_all(
    calls: Vec<Result<Option<Call>>>,
    mut interrupt: Option<Interrupt<'_>>,
) -> Result<Vec<Result<()>>> {
    let mut results = Vec::with_capacity(calls.len());
    for call in calls {
        let interrupt = interrupt.as_deref_mut().map(|is_over| -> Interrupt<'_> { is_over });
        match call.and_then(|call| call.map(|call| call.block(interrupt)).transpose()) {
            Err(error) if error.kind() == ErrorKind::Cancelled => return Err(error),
            result => results.push(result.map(drop)),
        }
    }
    Ok(results)
}
