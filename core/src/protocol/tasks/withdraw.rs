//! Sends the cancels of a [`Withdrawal`].

use super::{InFlightGuard, now, sleep_until};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::base::panics::caught;
use crate::protocol::Claim;
use crate::protocol::withdrawal::{Withdrawal, failure};

/// Withdraws a claim by calls of `cancel`, which takes a deadline.
///
/// `guard` is dropped when the first cancel succeeds. A closing client waits for that one, but not
/// for the later ones, which only protect against a delayed attempt.
pub(crate) async fn withdraw<'a>(
    claim: &Claim,
    mut withdrawal: Withdrawal,
    guard: InFlightGuard,
    cancel: impl Fn(Moment) -> Boxed<'a, Result<()>>,
) {
    let mut guard = Some(guard);
    while let Some(at) = withdrawal.next() {
        if at > now() {
            sleep_until(at).await;
        }
        let response = caught(cancel(withdrawal.deadline(now()))).await.and_then(|result| result);
        let lapses = withdrawal.answered(&response, now());
        match response {
            Ok(()) => drop(guard.take()),
            Err(error) => failure(claim, &error, lapses).log(),
        }
    }
}
