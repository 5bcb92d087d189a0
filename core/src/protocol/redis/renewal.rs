//! Batches the renewals of leases.

use std::sync::Arc;

use super::call::Call;
use super::protocol::CommandBuilder;
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};
use crate::protocol::{Claim, Mode};

/// How many leases one command renews at most, as a script blocks the server while it runs
/// (`protocol/redis/README.md`, "Scripts").
pub(crate) const MAX_BATCH: usize = 200;

/// Whether the claim is for an exclusive lease, so that the lock's own key holds the claim's token.
pub(crate) fn is_exclusive_lease(claim: &Claim) -> bool {
    claim.token.mode() == Mode::Exclusive && claim.fixed.is_none()
}

/// Divides claims into batches that one command each can renew, of `most` claims at most.
pub(crate) fn batches(claims: &[Arc<Claim>], most: usize) -> impl Iterator<Item = &[Arc<Claim>]> {
    let alike = claims.chunk_by(|one, next| is_exclusive_lease(one) && is_exclusive_lease(next));
    alike.flat_map(move |alike| alike.chunks(most))
}

/// Returns the call that renews these leases. `is_split` is true if the lock's keys are on two
/// servers, so that the call may use only one key.
pub(crate) fn renewal_call(
    commands: &CommandBuilder,
    claims: &[Arc<Claim>],
    is_split: bool,
) -> Call {
    match claims {
        [claim] if is_split && is_exclusive_lease(claim) && !claim.is_marker => {
            commands.extend_key(claim)
        }
        _ => commands.extend(claims),
    }
}

/// Whether a result in a batch may be wrong, because a proxy sent the batch to another server. The
/// lease is then renewed again alone, before it counts as lost.
pub(crate) fn is_unreliable(result: &Result<Option<Moment>>) -> bool {
    match result {
        Ok(until) => until.is_none(),
        Err(error) => matches!(error.kind(), ErrorKind::Backend | ErrorKind::Denied),
    }
}
