//! Renews several leases by few commands.

use std::sync::Arc;

use super::protocol::{Call, Speaker};
use crate::backend::{Claim, Mode};
use crate::base::clock::Moment;
use crate::base::error::{ErrorKind, Result};

/// How many leases one command extends at most (protocol, "Scripts"): the server does nothing else
/// meanwhile.
pub(crate) const MOST: usize = 200;

/// Whether the claim wants the lock alone, as a lease. Then the lock's own key has the claim's token.
pub(crate) fn is_alone(claim: &Claim) -> bool {
    claim.token.mode() == Mode::Exclusive && claim.fixed.is_none()
}

/// Divides claims into batches that one command each can renew, of `most` claims at most.
pub(crate) fn batches(claims: &[Arc<Claim>], most: usize) -> impl Iterator<Item = &[Arc<Claim>]> {
    let alike = claims.chunk_by(|one, next| is_alone(one) && is_alone(next));
    alike.flat_map(move |alike| alike.chunks(most))
}

/// The command that renews these leases. `is_split` if the lock's keys are on two servers, so that
/// none can serve more than one of them.
pub(crate) fn extension(speaker: &Speaker, claims: &[Arc<Claim>], is_split: bool) -> Call {
    match claims {
        [claim] if is_split && is_alone(claim) => speaker.extend_key(claim),
        _ => speaker.extend(claims),
    }
}

/// Whether an answer about one of several locks may be wrong. Then it is no reason to lose the
/// lease.
pub(crate) fn is_doubtful(answer: &Result<Option<Moment>>) -> bool {
    match answer {
        Ok(until) => until.is_none(),
        Err(error) => matches!(error.kind(), ErrorKind::Backend | ErrorKind::Denied),
    }
}
