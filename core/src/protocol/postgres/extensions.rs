//! Extends a drop-in's set of leases by their owner tokens, all or none.

use std::sync::Arc;
use std::time::Duration;

use super::calls::{PostgresService, has_time_for_retry};
use super::link::Link;
use super::replies::unparsable_reply;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};
use crate::base::expiry::{Expiry, needs_redis};
use crate::base::options::whole_ms;
use crate::base::token::Token;
use crate::protocol::tasks::now;
use crate::protocol::{Change, Claim, ExpiryRequest, Response};

/// How long a busy server may take for each lease of a set.
const WORK_PER_LEASE: Duration = Duration::from_micros(100);

/// Returns the TTL of the renewal that stands for a change.
fn ttl_for(change: Change) -> Result<Duration> {
    match change {
        Change::Set { expiry, .. } => expiry.as_lease(),
        Change::Replace { ms, .. } => Expiry::After(Duration::from_millis(ms)).as_lease(),
        _ => Err(needs_redis("an expiry that the server owns")),
    }
}

impl PostgresService {
    /// Serves requests that all have the same change, and returns the response to each.
    pub(super) async fn expire_all(
        self: &Arc<Self>,
        requests: &[Arc<ExpiryRequest>],
        deadline: Moment,
    ) -> Result<Response> {
        let Some(first) = requests.first() else { return Ok(Response::Each(Vec::new())) };
        let ttl = ttl_for(first.change)?.max(Duration::from_millis(1));
        let mut responses = vec![Ok(Response::Expiry(None)); requests.len()];
        // Rows are locked in the order of their names, as by every statement for a set.
        let mut order: Vec<_> = (0..requests.len()).collect();
        order.sort_by_key(|&at| &requests[at].name);
        let claim = |&at: &usize| {
            let ExpiryRequest { name, value, .. } = &*requests[at];
            let token = Token::parse(value.as_bytes())?;
            Some(Arc::new(Claim::new(name.clone(), token, whole_ms(ttl), "".into())))
        };
        // Another library's token holds no lock here.
        let Some(claims) = order.iter().map(claim).collect::<Option<Vec<_>>>() else {
            return Ok(Response::Each(responses));
        };
        let sent = now();
        let left = self.extend_set(&claims, deadline).await?;
        for ((at, claim), before) in order.into_iter().zip(&claims).zip(left.unwrap_or_default()) {
            self.context.grants.prolong(&claim.token, ttl);
            let until = valid_until(sent, ttl.max(before));
            responses[at] = Ok(Response::Changed { until, before: Expiry::After(before) });
        }
        Ok(Response::Each(responses))
    }

    /// Returns the time that each lease had left; `None` if one is lost, and none was renewed.
    /// `claims` is not empty.
    async fn extend_set(
        self: &Arc<Self>,
        claims: &[Arc<Claim>],
        deadline: Moment,
    ) -> Result<Option<Vec<Duration>>> {
        // After the reply `unready`, a later call on these locks would overtake the retry.
        self.record_ttl_ahead(&claims[0], deadline);
        let counted = &self.unanswered.count(claims);
        if !counted.is_alone() {
            return self.extend_set_on(&self.main, claims, false, deadline).await;
        }
        let extend = |link| async move {
            // On the spare link, the client's own renewals go first.
            let left = self.extend_set_on(link, claims, Link::is_main(link), deadline).await?;
            if left.is_none() && !link.is_main() && !counted.is_alone() {
                // The main link has the true answer, as it has both calls in their order.
                return Err(Error::unavailable("a later release may have overtaken the extension"));
            }
            Ok(left)
        };
        let work = WORK_PER_LEASE * u32::try_from(claims.len()).unwrap_or(u32::MAX);
        self.links_for(claims).hedge_slow_call(extend, work, deadline).await
    }

    async fn extend_set_on(
        self: &Arc<Self>,
        link: &Link,
        claims: &[Arc<Claim>],
        is_urgent: bool,
        deadline: Moment,
    ) -> Result<Option<Vec<Duration>>> {
        let ttl_ms = claims[0].ttl_ms;
        let extend = || {
            let call = self.commands.extend_set(claims, ttl_ms);
            if is_urgent { call.urgent() } else { call }
        };
        let reply = loop {
            match self.lease_call(link, extend, ttl_ms, deadline).await {
                Ok(reply) => break reply,
                // A row that stays locked must not keep the spare link from renewals.
                Err(failure)
                    if failure.timed_out && link.is_main() && has_time_for_retry(deadline) => {}
                Err(failure) => return Err(failure.error),
            }
        };
        if reply.text() == "lost" {
            return Ok(None);
        }
        let left = reply.text().split(',').map(|ms| ms.parse().ok().map(Duration::from_millis));
        let left = left.collect::<Option<Vec<_>>>().filter(|left| left.len() == claims.len());
        left.map(Some).ok_or_else(|| unparsable_reply("extend").maybe_done())
    }
}
