//! Requests about a lease that its holder has abandoned, from a caller that has its owner token.

use std::sync::Arc;
use std::time::Duration;

use super::machine::{Answered, Ask, why};
use super::replica_tries::enough;
use crate::backend::{Claim, Released, Signal};
use crate::base::error::{Error, LossReason, Result};
use crate::base::options::{DEFAULT_TTL, check_ttl, whole_ms};
use crate::base::token::Token;

/// The request that renews the lease with this token for `ttl`, or releases it without one. The
/// `wanted` replicas have to know of a renewal.
pub(crate) fn request(name: &str, token: &str, ttl: Option<Duration>, wanted: u32) -> Result<Ask> {
    let token = Token::parse(token.as_bytes()).ok_or_else(|| {
        Error::invalid(
            "the owner token is not one of fencelock's",
            "pass the token of the lease as it is; another library's lock needs that library",
        )
    })?;
    ttl.map(check_ttl).transpose()?;
    let ttl_ms = whole_ms(ttl.unwrap_or(DEFAULT_TTL));
    let claim = Arc::new(Claim::new(name.into(), token, ttl_ms, "".into()));
    Ok(match (ttl, wanted) {
        (None, _) => Ask::Release { claim },
        (Some(_), 0) => Ask::Extend { claims: vec![claim] },
        (Some(_), wanted) => Ask::Replicate { claims: vec![claim], wanted },
    })
}

/// What a client tells itself before it sends the request: it may have the lease, held or abandoned.
pub(crate) fn announcement(ask: &Ask) -> Option<Signal> {
    let Ask::Release { claim } = ask else { return None };
    Some(Signal::Ended { token: claim.token, reason: LossReason::Refused })
}

/// Whether the token held the lock.
pub(crate) fn was_held(answer: Result<Answered>, wanted: u32) -> Result<bool> {
    match answer {
        Ok(Answered::Released(released)) => Ok(released != Released::NotHeld),
        Ok(Answered::Extended(mut each)) if each.len() == 1 => {
            each.remove(0).1.map(|until| until.is_some())
        }
        Ok(Answered::Replicated(mut each)) if each.len() == 1 => {
            enough(each.remove(0).1?, wanted).map(|until| until.is_some())
        }
        answer => Err(why(answer)),
    }
}
