//! Renews leases in bulk, and claims those back that the server has forgotten in a crash.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::answers::{not_understood, read_inspect};
use super::calls::{Core, longest};
use super::link::Link;
use super::queue::Failure;
use crate::backend::Claim;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};

/// So many leases go into one call. It keeps their rows locked for some 10 ms.
const AT_ONCE: usize = 500;
/// If a renewal has no answer after this time, or after a quarter of the time that it has, it is
/// sent on the spare link, too. The main one may be dead, or busy with other calls.
const HEDGE: Duration = Duration::from_millis(300);

/// Until when each lease is valid now; `None` where the server refused.
type Renewed = Vec<Result<Option<Moment>>>;

impl Core {
    pub(super) async fn extend(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Renewed {
        let mut links = [&self.main, &self.spare];
        let mut renewed = Vec::with_capacity(claims.len());
        for claims in claims.chunks(AT_ONCE) {
            let [first, second] = links;
            let hedge = HEDGE.min(deadline.since(Moment::now()) / 4);
            let mut usual = pin!(self.extend_on(first, claims, deadline));
            let hedged = async {
                tokio::time::sleep(hedge).await;
                self.extend_on(second, claims, deadline).await
            };
            let answer = tokio::select! {
                biased;
                answer = &mut usual => answer,
                answer = hedged => if answer.is_ok() {
                    links.reverse();
                    answer
                } else {
                    usual.await
                },
            };
            renewed.extend(answer.unwrap_or_else(|error| vec![Err(error); claims.len()]));
        }
        renewed
    }

    async fn extend_on(
        self: &Arc<Self>,
        link: &Link,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Renewed> {
        let (sent, grants) = (Moment::now(), &self.common.grants);
        let fences: &[u64] = &self.fences(claims, deadline).await?;
        let extend = |skip| {
            self.lease(
                link,
                move || self.speaker.extend(claims, fences, skip),
                longest(claims),
                deadline,
            )
        };
        let reply = match extend(false).await {
            Err(failure) if failure.timed_out => extend(true).await,
            outcome => outcome,
        };
        let reply = reply.map_err(Failure::into_error)?;
        if reply.text().len() != claims.len() {
            return Err(not_understood("extend"));
        }
        let mut renewed = Vec::with_capacity(claims.len());
        for (claim, digit) in claims.iter().zip(reply.text().bytes()) {
            let is_held = match digit {
                b'0' => Ok(false),
                b'1' => Ok(true),
                b'2' => self.reclaim(link, claim, deadline).await,
                b'3' => Err(Error::unavailable("another transaction has locked the lease's row")),
                _ => Err(not_understood("extend")),
            };
            match is_held {
                Ok(true) => grants.prolong(&claim.token, claim.ttl()),
                Ok(false) => drop(grants.take(&claim.token)),
                Err(_) => {}
            }
            renewed.push(is_held.map(|is_held| is_held.then(|| valid_until(sent, claim.ttl()))));
        }
        Ok(renewed)
    }

    /// The fences by which the server finds leases.
    async fn fences(&self, claims: &[Arc<Claim>], deadline: Moment) -> Result<Vec<u64>> {
        let known = |claim: &Arc<Claim>| self.common.grants.get(&claim.token);
        if let [claim] = claims
            && known(claim).is_none()
        {
            // The lease may be another client's, which is renewed by its token. The server compares both.
            let reply = self.ask(|| self.speaker.inspect(&claim.name), deadline).await?;
            let holders = read_inspect(&claim.name, &reply.rows)?.holders;
            return Ok(vec![holders.first().and_then(|holder| holder.fence).unwrap_or(0)]);
        }
        Ok(claims.iter().map(|claim| known(claim).map_or(0, |grant| grant.fence)).collect())
    }

    /// Claims a lease back, unless it was released or has run out meanwhile.
    async fn reclaim(
        self: &Arc<Self>,
        link: &Link,
        claim: &Claim,
        deadline: Moment,
    ) -> Result<bool> {
        let Some(grant) = self.common.grants.get(&claim.token) else { return Ok(false) };
        let reclaim = || self.speaker.reclaim(claim, grant);
        let outcome = self.lease(link, reclaim, claim.ttl_ms, deadline).await;
        outcome.map(|reply| reply.text() == "1").map_err(Failure::into_error)
    }
}
