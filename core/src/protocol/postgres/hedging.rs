//! Hedged requests: a call that a lease depends on is repeated on the other link if it takes long,
//! or if its own link is down. The first link's result counts unless the copy succeeds. A *link* is a
//! connection that reopens itself. A client has two to its server, the main one and the spare.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::calls::PostgresService;
use super::link::Link;
use super::statements::waits_for_disk;
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::protocol::Claim;
use crate::protocol::tasks::{now, sleep};

/// If a call has no reply after this time, or after a quarter of its timeout, it is also sent on
/// the other link. The first link may be dead, or busy with other calls. The exact value is tuned:
/// a healthy server should answer sooner, and so get no second copy. The quarter leaves a short
/// lease time for several calls in a row.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// The links that the calls of one request may use.
pub(super) struct Links<'a> {
    first: &'a Link,
    second: Option<&'a Link>,
}

impl PostgresService {
    pub(super) fn both_links(&self) -> Links<'_> {
        Links { first: &self.main, second: Some(&self.spare) }
    }

    /// The links that may renew these leases. A long lease's renewal blocks its link for as long as a
    /// synchronous replica is down, so it leaves the spare to the client's short leases.
    pub(super) fn links_for(&self, claims: &[Arc<Claim>]) -> Links<'_> {
        let may_block = claims.iter().any(|claim| waits_for_disk(claim));
        if may_block && self.context.grants.any_brief() {
            self.main_only()
        } else {
            self.both_links()
        }
    }

    pub(super) fn main_only(&self) -> Links<'_> {
        Links { first: &self.main, second: None }
    }
}

impl<'a> Links<'a> {
    /// Makes a call on the first link, and also on the second if that takes long. Afterwards, the
    /// link that has answered is the first.
    pub(super) async fn hedge<T, F: Future<Output = Result<T>>>(
        &mut self,
        call: impl Fn(&'a Link) -> F,
        deadline: Moment,
    ) -> Result<T> {
        self.hedge_slow_call(call, Duration::ZERO, deadline).await
    }

    /// As [`hedge`](Self::hedge), for a call that may keep a healthy server busy for the time
    /// `work`. The delay is longer by that time, as a copy sent sooner would only wait for the rows
    /// that the first call has locked. A short timeout or a slow link still shortens the delay.
    pub(super) async fn hedge_slow_call<T, F: Future<Output = Result<T>>>(
        &mut self,
        call: impl Fn(&'a Link) -> F,
        work: Duration,
        deadline: Moment,
    ) -> Result<T> {
        let first = self.first;
        let Some(second) = self.second else { return call(first).await };
        // If the first link is already slow, the copy is sent at once. A drop-in's extension makes
        // up to four calls in a row, and its lock would expire if each waited for the delay.
        let delay = if first.longest_wait() >= HEDGE_DELAY {
            Duration::ZERO
        } else {
            (HEDGE_DELAY + work).min(deadline.since(now()) / 4)
        };
        let mut usual = pin!(call(first));
        let hedged = async {
            sleep(delay).await;
            call(second).await
        };
        let first_result = tokio::select! {
            biased;
            reply = &mut usual => reply,
            reply = hedged => if reply.is_ok() {
                self.swap(second);
                return reply;
            } else {
                return usual.await;
            },
        };
        // A link that is closed gets no copy here, as it would compete with the first for a connection.
        if first_result.is_ok() || first.is_open() || !second.is_open() {
            return first_result;
        }
        // The second link may be dead, too, so most of the time is left for a retry on the first.
        let copy = tokio::select! {
            biased;
            reply = call(second) => reply.ok(),
            () = sleep(deadline.since(now()) / 4) => None,
        };
        copy.inspect(|_| self.swap(second)).map_or(first_result, Ok)
    }

    /// Makes the `second` link the first.
    fn swap(&mut self, second: &'a Link) {
        *self = Self { first: second, second: Some(self.first) };
    }
}
