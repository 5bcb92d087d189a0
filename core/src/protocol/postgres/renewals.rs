//! Renews leases in bulk, and reclaims those that the server has lost in a crash.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::calls::{PostgresService, longest_ttl};
use super::link::Link;
use super::queue::Failure;
use super::replies::unparsable_reply;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};
use crate::protocol::tasks::{now, sleep};
use crate::protocol::{Claim, Inspection};

/// How many leases one call renews at most. It keeps their rows locked for about 10 ms.
const MAX_BATCH: usize = 500;
/// If a renewal has no reply after this time, or after a quarter of its timeout, it is also sent on
/// the other link. The first link may be dead, or busy with other calls.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// The new end of each lease; `None` if the server refused to renew it.
type Renewed = Vec<Result<Option<Moment>>>;

/// Makes a call on the first link, and also on the second if that takes long. Afterwards, the link
/// that has answered is the first.
async fn hedge<'a, T, F: Future<Output = Result<T>>>(
    links: &mut [&'a Link; 2],
    call: impl Fn(&'a Link) -> F,
    deadline: Moment,
) -> Result<T> {
    let [first, second] = *links;
    // A drop-in's extension makes up to four calls in a row, and its lock can't outlast a delay for each.
    let is_behind = first.longest_wait() >= HEDGE_DELAY;
    let delay = if is_behind { Duration::ZERO } else { HEDGE_DELAY.min(deadline.since(now()) / 4) };
    let mut usual = pin!(call(first));
    let hedged = async {
        sleep(delay).await;
        call(second).await
    };
    tokio::select! {
        biased;
        reply = &mut usual => reply,
        reply = hedged => if reply.is_ok() {
            links.reverse();
            reply
        } else {
            usual.await
        },
    }
}

impl PostgresService {
    pub(super) async fn extend(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Renewed {
        let mut links = [&self.main, &self.spare];
        let mut renewed = Vec::with_capacity(claims.len());
        for claims in claims.chunks(MAX_BATCH) {
            let extend = |link| self.extend_on(link, claims, deadline);
            let reply = hedge(&mut links, extend, deadline).await;
            renewed.extend(reply.unwrap_or_else(|error| vec![Err(error); claims.len()]));
        }
        renewed
    }

    /// Inspects a lock before its renewal by token, which must not wait for a slow link either.
    pub(super) async fn inspect_own(&self, name: &str, deadline: Moment) -> Result<Inspection> {
        let inspect = |link| self.inspect(link, name, deadline);
        hedge(&mut [&self.main, &self.spare], inspect, deadline).await
    }

    pub(super) async fn extend_on(
        self: &Arc<Self>,
        link: &Link,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Renewed> {
        let (sent, grants) = (now(), &self.context.grants);
        let fence_of = |claim: &Arc<Claim>| grants.get(&claim.token).map_or(0, |grant| grant.fence);
        let fences: Vec<_> = claims.iter().map(fence_of).collect();
        let call = |skip| match (claims, &fences[..]) {
            // This may be an abandoned lease or another client's, which is renewed by its token.
            ([claim], [0]) if link.is_main() => self.commands.extend_by_token(claim, skip).urgent(),
            // On the spare link, the client's own renewals go first.
            ([claim], [0]) => self.commands.extend_by_token(claim, skip),
            _ => self.commands.extend(claims, &fences, skip),
        };
        let ttl_ms = longest_ttl(claims.iter().map(Arc::as_ref));
        let extend = |skip| self.lease_call(link, move || call(skip), ttl_ms, deadline);
        let reply = match extend(false).await {
            Err(failure) if failure.timed_out => extend(true).await,
            outcome => outcome,
        };
        let reply = reply.map_err(Failure::into_error)?;
        if reply.text().len() != claims.len() {
            return Err(unparsable_reply("extend"));
        }
        let mut renewed = Vec::with_capacity(claims.len());
        for (claim, digit) in claims.iter().zip(reply.text().bytes()) {
            let is_held = match digit {
                b'0' => Ok(false),
                b'1' => Ok(true),
                b'2' => self.reclaim(link, claim, deadline).await,
                b'3' => Err(Error::unavailable("another transaction has locked the lease's row")),
                _ => Err(unparsable_reply("extend")),
            };
            match is_held {
                Ok(true) => grants.prolong(&claim.token, claim.ttl()),
                Ok(false) => drop(grants.end(&claim.token)),
                Err(_) => {}
            }
            renewed.push(is_held.map(|is_held| is_held.then(|| valid_until(sent, claim.ttl()))));
        }
        Ok(renewed)
    }

    /// Reclaims a lease that the server has lost, unless it was released or has expired meanwhile.
    async fn reclaim(
        self: &Arc<Self>,
        link: &Link,
        claim: &Claim,
        deadline: Moment,
    ) -> Result<bool> {
        let Some(grant) = self.context.grants.get(&claim.token) else { return Ok(false) };
        self.context.grants.set_reclaiming(&claim.token, true);
        let reclaim = || self.commands.reclaim(claim, grant);
        let outcome = self.lease_call(link, reclaim, claim.ttl_ms, deadline).await;
        let reply = outcome.map_err(Failure::into_error)?;
        self.context.grants.set_reclaiming(&claim.token, false);
        Ok(reply.text() == "1")
    }
}
