//! Leases that pass from one process to another.

use crate::error::CallFailed;

/// Returns the name of the lock whose lease a text of `detach` stands for.
#[uniffi::export]
pub fn detached_name(text: String) -> Result<String, CallFailed> {
    Ok(fencelock::detached_name(&text)?)
}
