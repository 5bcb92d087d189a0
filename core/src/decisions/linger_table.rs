//! Decides which of a client's callers gets a lingering lock, and when the client releases it. The
//! methods take the time, and return [`LingerEffect`]s for the machine to apply.
//!
//! The client's own lease on the lock is the *outer* lease. Callers hold it one after another, each
//! with its own fence. The fences come from the server: a [`FenceRefresh`] reports the server's
//! clock, and all numbers since the previous refresh belong to the client, because it held the lock
//! throughout.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::waiter::MAX_OUTAGE;
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::base::impossible::impossible;
use crate::protocol::FenceRefresh;

/// A client releases even a busy lock after this time, because other libraries poll for the lock
/// and never appear in the queue.
const MAX_TENURE: Duration = Duration::from_secs(60);

/// An unused lock is kept for this multiple of the average gap between its callers.
const IDLE_GAP_FACTOR: u32 = 4;

/// The state of one lock that the callers of a client share. `C` identifies a caller.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) struct LingerTable<C> {
    /// How long the client may keep the lock while another client waits.
    linger: Duration,
    /// Sorted by id.
    waiting: VecDeque<LocalWaiter<C>>,
    /// The timeouts and ids of the waiting callers that have a time limit.
    timeouts: BTreeSet<(Moment, u64)>,
    last_id: u64,
    stage: LingerStage,
    /// When [`plan`](Self::plan) is next called, unless a `Wake` effect makes that earlier.
    planned: Moment,
    closed: bool,
    /// Since when no caller has held or waited for the lock.
    unused_since: Option<Moment>,
    /// The moving average of how long the lock stays unused between two callers.
    gap: Duration,
}

/// The parameters of a caller's acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LingerRequest {
    /// True for a single attempt, which does not wait for a taken lock.
    pub once: bool,
    /// When the wait times out.
    pub until: Moment,
    /// The longest time that the caller may hold the lock.
    pub max_hold: Option<Duration>,
}

impl LingerRequest {
    fn ends_at(&self, now: Moment) -> Moment {
        self.max_hold.map_or(Moment::NEVER, |time| now + time)
    }
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct LocalWaiter<C> {
    id: u64,
    caller: C,
    acquire: LingerRequest,
    since: Moment,
}

impl<C> LocalWaiter<C> {
    /// Whether the caller fails with the client's acquire, which got this error or found the lock
    /// taken. That acquire may have been a single attempt, or have begun long before the caller's,
    /// so the caller's own limits decide about an outage.
    fn fails_with(&self, error: Option<&Error>, now: Moment) -> bool {
        let is_out_of_patience =
            self.acquire.until == Moment::NEVER && now.since(self.since) >= MAX_OUTAGE;
        self.acquire.once || error.is_some_and(|error| !error.is_retryable() || is_out_of_patience)
    }
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
enum LingerStage {
    /// The client neither holds the lock nor has requested it.
    Idle,
    /// The client is acquiring the lock from the server.
    Acquiring,
    Held(OuterLease),
}

/// The state from the grant of the outer lease to its end.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct OuterLease {
    /// The next caller's fence. The available fences are `next..=last`.
    next: u64,
    last: u64,
    /// The connection that carried the latest fence refresh; 0 if there was none.
    connection: u64,
    /// No further caller gets the lock after this moment, as another client may have waited for
    /// `linger`.
    until: Moment,
    release_by: Moment,
    /// Until when the outer lease has enough time left to serve another caller.
    usable_until: Moment,
    /// Whether another client waits for the lock.
    wanted: bool,
    /// When the next fence refresh is due. It also reports whether other clients wait.
    refresh_at: Moment,
    is_refreshing: bool,
    holder: Option<LocalHolder>,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
struct LocalHolder {
    id: u64,
    /// When `max_hold` ends the holder's lease.
    ends_at: Moment,
    /// Whether an earlier call of `plan` has already seen this holder.
    is_slow: bool,
}

/// An action that the owner of a [`LingerTable`] must perform. Effects are applied in order.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum LingerEffect<C> {
    /// Give a waiting caller a lease.
    Lease {
        caller: C,
        /// Identifies the holder when it releases the lease.
        id: u64,
        fence: u64,
    },
    /// Fail a caller's acquire. `None` means that a single attempt found the lock taken.
    Fail(C, Option<Error>),
    /// Fail a caller's acquire with a timeout.
    TimedOut(C),
    /// Acquire the outer lease from the server.
    Acquire {
        /// True for a single attempt, which does not join the queue.
        once: bool,
    },
    /// Cancel the client's acquire at the server, as no caller waits any more.
    CancelAcquire,
    /// Request a [`FenceRefresh`] from the server.
    RefreshFences,
    /// The holder has reached `max_hold`. Notify it before another caller gets the lock.
    MaxHoldReached,
    /// Release the outer lease.
    Release,
    /// Call [`LingerTable::plan`] now.
    Wake,
}

/// The immediate result of a caller's acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EnterOutcome {
    /// The caller holds the lock.
    Lease {
        /// The id that the holder passes when it releases the lease.
        id: u64,
        fence: u64,
    },
    /// The lock is taken, and the caller does not wait.
    Busy,
    /// The caller waits, with this id.
    Waits(u64),
}

impl<C> LingerTable<C> {
    /// Creates the table of a lock that the client may keep for `linger` while another client
    /// waits.
    pub(crate) fn new(linger: Duration) -> Self {
        Self {
            linger,
            waiting: VecDeque::new(),
            timeouts: BTreeSet::new(),
            last_id: 0,
            stage: LingerStage::Idle,
            planned: Moment::NEVER,
            closed: false,
            unused_since: None,
            // Without any history, an unused lock is kept for a quarter of `linger`.
            gap: linger / (4 * IDLE_GAP_FACTOR),
        }
    }

    /// Changes the linger time. The most recent caller's setting applies.
    pub(crate) fn set_linger(&mut self, linger: Duration, now: Moment) {
        if linger == self.linger {
            return;
        }
        self.linger = linger;
        if let LingerStage::Held(outer) = &mut self.stage {
            outer.until = outer.until.min(now + linger);
            outer.refresh_at = outer.refresh_at.min(now + linger / 2);
        }
    }

    /// Whether the lock is neither held, requested nor waited for.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.stage, LingerStage::Idle) && self.waiting.is_empty()
    }

    /// Whether the caller with this id holds the lock.
    pub(crate) fn is_held_by(&self, id: u64) -> bool {
        matches!(&self.stage, LingerStage::Held(OuterLease { holder: Some(holder), .. }) if holder.id == id)
    }

    /// Starts a caller's acquire.
    pub(crate) fn enter(
        &mut self,
        caller: impl FnOnce() -> C,
        acquire: LingerRequest,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) -> EnterOutcome {
        if let Some((id, fence)) = self.take(acquire, now, effects) {
            return EnterOutcome::Lease { id, fence };
        }
        let id = self.last_id;
        let is_taken = match &self.stage {
            LingerStage::Idle => !self.waiting.is_empty(),
            LingerStage::Acquiring => true,
            LingerStage::Held(outer) => outer.holder.is_some() || !self.waiting.is_empty(),
        };
        if acquire.once && is_taken {
            return EnterOutcome::Busy;
        }
        self.waiting.push_back(LocalWaiter { id, caller: caller(), acquire, since: now });
        self.timeouts.extend((acquire.until != Moment::NEVER).then_some((acquire.until, id)));
        self.serve(now, effects);
        if acquire.until < self.planned {
            effects.push(LingerEffect::Wake);
        }
        EnterOutcome::Waits(id)
    }

    /// Returns the first caller in the local queue.
    pub(crate) fn first(&self) -> Option<&C> {
        self.waiting.front().map(|waiting| &waiting.caller)
    }

    /// Handles a broken connection: no caller gets the lock until the server confirms the outer
    /// lease.
    pub(crate) fn suspend(&mut self, now: Moment, effects: &mut Vec<LingerEffect<C>>) {
        if let LingerStage::Held(outer) = &mut self.stage {
            outer.next = outer.last + 1;
            outer.connection = 0;
            outer.refresh_at = now;
            self.serve(now, effects);
        }
    }

    /// Hands the lock to a caller if the client holds it and it is unused. Returns the holder's id
    /// and fence.
    pub(crate) fn take(
        &mut self,
        acquire: LingerRequest,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) -> Option<(u64, u64)> {
        self.last_id += 1;
        let id = self.last_id;
        if let Some(since) = self.unused_since.take() {
            self.gap = (self.gap * 3 + now.since(since).min(self.linger)) / 4;
        }
        if let LingerStage::Held(outer) = &mut self.stage
            && outer.holder.is_none()
            && self.waiting.is_empty()
            && now < outer.until.min(outer.usable_until)
            && outer.next <= outer.last
        {
            let ends_at = acquire.ends_at(now);
            let fence = outer.hand_to(LocalHolder { id, ends_at, is_slow: false });
            outer.refresh_if_due(now, effects);
            if ends_at < self.planned {
                effects.push(LingerEffect::Wake);
            }
            return Some((id, fence));
        }
        None
    }

    /// Updates until when the outer lease has enough time left to serve another caller.
    pub(crate) fn set_usable_until(&mut self, until: Moment) {
        if let LingerStage::Held(outer) = &mut self.stage {
            outer.usable_until = until;
        }
    }

    /// Changes when the lease of the holder with this id ends.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn move_end(
        &mut self,
        id: u64,
        ends_at: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) {
        if let LingerStage::Held(outer) = &mut self.stage
            && let Some(holder) = outer.holder.as_mut().filter(|holder| holder.id == id)
        {
            holder.ends_at = ends_at;
            effects.push(LingerEffect::Wake);
        }
    }

    /// Removes a waiting caller.
    pub(crate) fn give_up(&mut self, id: u64, effects: &mut Vec<LingerEffect<C>>) {
        self.remove(id);
        self.cancel_unneeded_acquire(effects);
    }

    fn remove(&mut self, id: u64) -> Option<C> {
        let at = self.waiting.binary_search_by_key(&id, |waiting| waiting.id).ok();
        let Some(LocalWaiter { caller, acquire, .. }) = at.and_then(|at| self.waiting.remove(at))
        else {
            impossible!("a caller leaves a local queue that it is not in");
            return None;
        };
        self.timeouts.remove(&(acquire.until, id));
        Some(caller)
    }

    /// Handles the grant of the outer lease. `usable_until` is as for [`Self::set_usable_until`].
    pub(crate) fn handle_grant(
        &mut self,
        fence: u64,
        usable_until: Moment,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) {
        self.stage = LingerStage::Held(OuterLease {
            next: fence,
            last: fence,
            connection: 0,
            until: now + self.linger,
            release_by: now + MAX_TENURE,
            usable_until,
            wanted: false,
            refresh_at: now,
            is_refreshing: false,
            holder: None,
        });
        self.serve(now, effects);
        effects.push(LingerEffect::Wake);
    }

    /// Handles a failed acquire of the outer lease. `None` means that a single attempt found the
    /// lock taken.
    pub(crate) fn handle_refusal(
        &mut self,
        error: Option<&Error>,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) {
        self.stage = LingerStage::Idle;
        let (failed, left) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition::<Vec<_>, _>(|waiting| waiting.fails_with(error, now));
        self.waiting = left.into();
        for LocalWaiter { id, caller, acquire, .. } in failed {
            self.timeouts.remove(&(acquire.until, id));
            effects.push(LingerEffect::Fail(caller, error.cloned()));
        }
        self.serve(now, effects);
    }

    /// Handles the release of a caller's lease.
    pub(crate) fn handle_release(
        &mut self,
        id: u64,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) {
        // The outer lease may have been lost while the caller held the lock.
        let LingerStage::Held(outer) = &mut self.stage else { return };
        if outer.holder.is_some_and(|holder| holder.id == id) {
            outer.holder = None;
            self.unused_since = self.waiting.is_empty().then_some(now);
            self.serve(now, effects);
        }
    }

    /// Handles the response to the fence refresh that was sent at `sent`; `None` if the request
    /// failed.
    pub(crate) fn handle_fence_refresh(
        &mut self,
        refresh: Option<FenceRefresh>,
        sent: Moment,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) {
        let LingerStage::Held(outer) = &mut self.stage else {
            return impossible!("a fence refresh is handled without its outer lease");
        };
        outer.is_refreshing = false;
        // Retry a failure quickly, since the lock is released soon without a refresh.
        outer.refresh_at = now + if refresh.is_some() { self.linger / 2 } else { self.linger / 8 };
        if let Some(refresh) = refresh {
            if refresh.connection != outer.connection {
                // The server may have lost and restored its data since the last connection, so
                // other clients may have used the lower fences.
                outer.next = refresh.fence;
                outer.connection = refresh.connection;
                outer.refresh_at = now;
            }
            outer.last = refresh.fence;
            outer.wanted = refresh.wanted;
            if !refresh.wanted {
                outer.until = outer.until.max(sent + self.linger).min(outer.release_by);
            }
        }
        self.serve(now, effects);
    }

    /// Handles the end of the outer lease.
    pub(crate) fn handle_lease_ended(&mut self, now: Moment, effects: &mut Vec<LingerEffect<C>>) {
        if matches!(self.stage, LingerStage::Held(_)) {
            self.stage = LingerStage::Idle;
            self.serve(now, effects);
        }
    }

    /// Fails all waiting callers with `Closed`. The lock is released as soon as no caller holds it.
    pub(crate) fn close(&mut self, now: Moment, effects: &mut Vec<LingerEffect<C>>) {
        self.closed = true;
        self.timeouts.clear();
        let waiting = std::mem::take(&mut self.waiting);
        effects.extend(
            waiting.into_iter().map(|one| LingerEffect::Fail(one.caller, Some(Error::closed()))),
        );
        self.cancel_unneeded_acquire(effects);
        self.serve(now, effects);
    }

    /// Handles everything that is due. Returns when to call it next, or `None` if the table is
    /// idle.
    pub(crate) fn plan(
        &mut self,
        now: Moment,
        effects: &mut Vec<LingerEffect<C>>,
    ) -> Option<Moment> {
        // Mark an update as already scheduled for now, so that the calls below emit no `Wake`
        // effect.
        self.planned = now;
        while let Some(&(until, id)) = self.timeouts.first()
            && until <= now
        {
            self.timeouts.pop_first();
            effects.extend(self.remove(id).map(LingerEffect::TimedOut));
        }
        self.cancel_unneeded_acquire(effects);
        let mut next = Moment::NEVER;
        if let LingerStage::Held(outer) = &mut self.stage
            && let Some(holder) = &mut outer.holder
        {
            if holder.ends_at <= now {
                effects.push(LingerEffect::MaxHoldReached);
                outer.holder = None;
                // The holder may hang. Unless a local caller waits, release the lock for other
                // clients.
                outer.wanted = true;
            } else {
                // A slow holder needs no periodic check, as its release wakes the table.
                next = if holder.is_slow { holder.ends_at } else { now + self.linger };
                next = next.min(holder.ends_at);
                holder.is_slow = true;
            }
        }
        self.serve(now, effects);
        if let LingerStage::Held(outer) = &self.stage {
            next = match &outer.holder {
                None => self.due(outer),
                // `serve` may just have handed the lock to this holder.
                Some(holder) => next.min(holder.ends_at),
            };
        }
        next = self.timeouts.first().map_or(next, |(until, _)| next.min(*until));
        self.planned = next;
        (!self.is_idle()).then_some(next)
    }

    /// Until when the client keeps an unused lock. If its callers return rarely or never, the lock
    /// is more useful to other clients.
    fn idle_release_time(&self, outer: &OuterLease) -> Moment {
        let keep = self.gap * IDLE_GAP_FACTOR;
        match self.unused_since {
            Some(since) if keep > self.linger => since,
            Some(since) => outer.until.min(since + keep),
            None => outer.until,
        }
    }

    /// Returns when [`plan`](Self::plan) must next run, given that no caller holds the lock.
    fn due(&self, outer: &OuterLease) -> Moment {
        match self.waiting.is_empty() {
            true => self.idle_release_time(outer),
            false if outer.is_refreshing => outer.until,
            false => outer.until.min(outer.refresh_at),
        }
    }

    fn cancel_unneeded_acquire(&mut self, effects: &mut Vec<LingerEffect<C>>) {
        if self.waiting.is_empty() && matches!(self.stage, LingerStage::Acquiring) {
            self.stage = LingerStage::Idle;
            effects.push(LingerEffect::CancelAcquire);
        }
    }

    /// Hands the lock to the next local waiter, or releases or acquires the outer lease as needed.
    fn serve(&mut self, now: Moment, effects: &mut Vec<LingerEffect<C>>) {
        let idle_release_time = match &self.stage {
            LingerStage::Held(outer) if outer.holder.is_some() => return,
            LingerStage::Held(outer) => self.idle_release_time(outer),
            _ => Moment::NEVER,
        };
        if let LingerStage::Held(outer) = &mut self.stage {
            let is_wanted_here = !self.waiting.is_empty();
            let until = if is_wanted_here { outer.until } else { idle_release_time };
            let is_over = now >= until.min(outer.usable_until);
            if is_over || self.closed || outer.wanted && !is_wanted_here {
                effects.push(LingerEffect::Release);
                self.stage = LingerStage::Idle;
            } else {
                if outer.next <= outer.last
                    && let Some(LocalWaiter { id, caller, acquire, .. }) = self.waiting.pop_front()
                {
                    self.timeouts.remove(&(acquire.until, id));
                    let ends_at = acquire.ends_at(now);
                    let fence = outer.hand_to(LocalHolder { id, ends_at, is_slow: false });
                    effects.push(LingerEffect::Lease { caller, id, fence });
                    if ends_at < self.planned {
                        effects.push(LingerEffect::Wake);
                    }
                }
                // An unused lock needs no new fences: it is released when its time is up.
                if is_wanted_here {
                    outer.refresh_if_due(now, effects);
                }
                if let LingerStage::Held(outer) = &self.stage
                    && outer.holder.is_none()
                    && self.due(outer) < self.planned
                {
                    effects.push(LingerEffect::Wake);
                }
                return;
            }
        }
        if matches!(self.stage, LingerStage::Idle) && !self.waiting.is_empty() {
            let once = self.waiting.iter().all(|waiting| waiting.acquire.once);
            self.stage = LingerStage::Acquiring;
            effects.push(LingerEffect::Acquire { once });
        }
    }
}

impl OuterLease {
    fn hand_to(&mut self, holder: LocalHolder) -> u64 {
        let fence = self.next;
        self.next += 1;
        self.holder = Some(holder);
        if self.next > self.last {
            self.refresh_at = Moment::PAST;
        }
        fence
    }

    fn refresh_if_due<C>(&mut self, now: Moment, effects: &mut Vec<LingerEffect<C>>) {
        if !self.is_refreshing && now >= self.refresh_at {
            self.is_refreshing = true;
            effects.push(LingerEffect::RefreshFences);
        }
    }
}

#[cfg(test)]
#[path = "linger_table_tests.rs"]
mod tests;
