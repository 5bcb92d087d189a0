//! The blocking renewal of several leases. Every request is started before the first response is awaited.

use crate::base::error::{ErrorKind, Result};
use crate::blocking::Lease;
use crate::process::interrupt::Interrupt;

impl Lease {
    /// Renews the leases together, and returns the result of each.
    ///
    /// # Errors
    ///
    /// `Cancelled` after an interrupt.
    #[doc(hidden)]
    pub fn renew_all(
        leases: &[&Self],
        mut interrupt: Option<Interrupt<'_>>,
    ) -> Result<Vec<Result<()>>> {
        let calls: Vec<_> = leases.iter().map(|lease| lease.0.renewal()).collect();
        let mut results = Vec::with_capacity(calls.len());
        for call in calls {
            let interrupt = interrupt.as_deref_mut().map(|is_over| -> Interrupt<'_> { is_over });
            match call.and_then(|call| call.block(interrupt)) {
                Err(error) if error.kind() == ErrorKind::Cancelled => return Err(error),
                result => results.push(result.map(drop)),
            }
        }
        Ok(results)
    }
}
