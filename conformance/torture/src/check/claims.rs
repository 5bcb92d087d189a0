//! Reconstructs from the log when each holder believed that it held its lock.

use std::collections::{BTreeMap, HashMap, HashSet};

use fencelock_conformance::history::HoldMode;

use super::Verdict;
use crate::event::{Event, EventKind};

/// One lease, as its holder saw it. Times are ns on the boot clock.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) lease: String,
    pub(super) driver: String,
    pub(super) fence: u64,
    /// When the request was sent. The grant happened between this and `from`.
    pub(super) requested: u64,
    /// When the observer first saw the request in the queue.
    pub(super) queued: Option<u64>,
    /// The earliest possible time of the grant. A lease is never counted from later than its grant.
    pub(super) granted: u64,
    /// When the acquire returned.
    pub(super) from: u64,
    /// When the lease expired, was released or was reported lost, whichever came first.
    pub(super) until: u64,
    /// The last deadline that the holder saw. It is never later than the real one.
    pub(super) deadline: u64,
    pub(super) ttl: u64,
    pub(super) renewed: bool,
    pub(super) sharing: HoldMode,
    /// When the holder knew that the lease was over, and whether it learned that from the client.
    pub(super) closed: Option<(u64, bool)>,
    /// Whether only a kill has closed the claim. The process may still report it held until it
    /// dies.
    killed: bool,
}

impl Claim {
    /// Whether the lease had any time left when the acquire returned.
    pub(super) fn was_valid(&self) -> bool {
        self.until > self.from
    }
}

/// The claims on each lock, ordered by `from`.
pub(super) struct Claims(pub(super) BTreeMap<String, Vec<Claim>>);

impl Claims {
    #[expect(clippy::too_many_lines, reason = "a branch for each event")]
    pub(super) fn from_events(events: &[Event], verdict: &mut Verdict) -> Self {
        let mut by_lock = BTreeMap::<String, Vec<Claim>>::new();
        let mut place = HashMap::<&str, (&str, usize)>::new();
        let mut open = HashMap::<&str, Vec<&str>>::new();
        let mut requested = HashMap::<&str, u64>::new();
        let mut queued = HashMap::<&str, u64>::new();
        let mut killed = HashSet::<&str>::new();
        for event in events {
            let at = event.at;
            match &event.kind {
                EventKind::Request { worker, .. } => {
                    requested.insert(worker, at);
                }
                EventKind::Queued { lease } => {
                    queued.insert(lease, at);
                }
                EventKind::Grant {
                    worker,
                    lock,
                    lease,
                    driver,
                    fence,
                    remaining,
                    ttl,
                    renew,
                    sharing,
                } => {
                    let since = requested.get(worker.as_str()).copied().unwrap_or_default();
                    let until = at.saturating_add(*remaining);
                    let claims = by_lock.entry(lock.clone()).or_default();
                    place.insert(lease, (lock, claims.len()));
                    open.entry(driver).or_default().push(lease);
                    let mut claim = Claim {
                        lease: lease.clone(),
                        driver: driver.clone(),
                        fence: *fence,
                        requested: since,
                        queued: queued.remove(lease.as_str()),
                        // A lease that had already expired says nothing about its start.
                        granted: if *remaining > 0 {
                            since.max(until.saturating_sub(*ttl))
                        } else {
                            since
                        },
                        from: at,
                        until,
                        deadline: until,
                        ttl: *ttl,
                        renewed: *renew,
                        sharing: *sharing,
                        closed: None,
                        killed: false,
                    };
                    if killed.contains(driver.as_str()) {
                        claim.kill(at);
                    }
                    claims.push(claim);
                }
                EventKind::Held { lease, .. }
                | EventKind::NotHeld { lease }
                | EventKind::Lost { lease, .. }
                | EventKind::End { lease, .. } => {
                    let Some((lock, index)) = place.get(lease.as_str()) else { continue };
                    let claim = by_lock.get_mut(*lock).and_then(|claims| claims.get_mut(*index));
                    if let Some(claim) = claim {
                        claim.apply(event, verdict);
                    }
                }
                EventKind::Killed { driver } => {
                    killed.insert(driver);
                    for lease in open.remove(driver.as_str()).unwrap_or_default() {
                        let Some((lock, index)) = place.get(lease) else { continue };
                        let claim =
                            by_lock.get_mut(*lock).and_then(|claims| claims.get_mut(*index));
                        if let Some(claim) = claim.filter(|claim| claim.closed.is_none()) {
                            claim.kill(at);
                        }
                    }
                }
                _ => {}
            }
        }
        Self(by_lock)
    }
}

impl Claim {
    fn close(&mut self, at: u64, was_notified: bool) {
        self.until = self.until.min(at);
        self.closed = self.closed.or(Some((at, was_notified)));
        self.killed = false;
    }

    fn kill(&mut self, at: u64) {
        self.close(at, false);
        self.killed = true;
    }

    fn apply(&mut self, event: &Event, verdict: &mut Verdict) {
        match &event.kind {
            EventKind::Held { remaining, .. } => {
                if *remaining > self.ttl {
                    verdict.safety_violation(format!(
                        "I7: {remaining} ns left exceed the TTL: {self:?}"
                    ));
                }
                if self.killed {
                    self.until = self.until.max(event.at);
                    return;
                }
                if let Some((closed, _)) = self.closed {
                    let Self { lease, .. } = self;
                    let at = event.at;
                    verdict.safety_violation(format!(
                        "I7: {lease} ended at {closed}, but was held at {at}"
                    ));
                }
                self.until = self.until.max(event.at.saturating_add(*remaining));
                self.deadline = self.until;
            }
            EventKind::End { .. } => self.close(event.at, false),
            _ => self.close(event.at, true),
        }
    }
}
