//! The lock's state machine as `core/src/protocol/redis/README.md` specifies it, which every
//! backend must match.

mod fixed;
mod sets;

use std::collections::{BTreeMap, BTreeSet};

use self::fixed::Fixed;
use crate::locks::{
    AcquireParams, Client, Features, HolderState, LockBackend, Notification, Op, Owner, Response,
    Token, TokenStatus,
};

const SECOND: i64 = 1000;
const DAY: i64 = 86_400 * SECOND;
/// How long a queue is kept without a heartbeat.
const QUEUE_TTL: i64 = 120 * SECOND;
/// How long the last grant is remembered, longer if its fence is ahead of the clock.
const RECORD_TTL: i64 = 7 * DAY;
/// No heartbeat sets a deadline further ahead. One that is further is cut to [`LONGEST_WINDOW`].
const FARTHEST_DEADLINE: i64 = 60 * SECOND;
const LONGEST_WINDOW: i64 = 30 * SECOND;
/// How many dead waiters a join or a poll removes from the head of the queue.
const CLEANUP_LIMIT: usize = 8;
/// How many dead waiters a handover skips at most.
const HANDOVER_LIMIT: usize = 1000;

/// The lock's holder, and the last ms of its lease (`None` without an expiry).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Holder {
    owner: Owner,
    last: Option<i64>,
}

/// The last grant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Record {
    fence: i64,
    ttl: i64,
    /// The token of a lease; `None` for a fixed expiry.
    token: Option<Token>,
    fixed: Option<Fixed>,
    label: &'static str,
    /// The last ms at which the record exists.
    last: i64,
}

/// A waiter in the queue, which is ordered by ticket, then token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Waiter {
    ticket: i64,
    token: Token,
    client: Client,
    ttl: i64,
    is_notified: bool,
    label: &'static str,
}

/// The oracle for one lock. The caller supplies its clock and its subscribers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Oracle {
    now_us: i64,
    holder: Option<Holder>,
    record: Option<Record>,
    queue: Vec<Waiter>,
    /// The last ms at which the queue is kept.
    queue_last: i64,
    /// For each waiting client, the time by which its next heartbeat must arrive.
    deadlines: BTreeMap<Client, i64>,
    /// Whether the queue expires after `queue_last`.
    queues_expire: bool,
    /// The subscribed clients, or `None` if the backend needs no subscription.
    listening: Option<BTreeSet<Client>>,
    notifications: Vec<Notification>,
}

impl Oracle {
    /// Creates a free lock at this time, for a backend with these features.
    pub fn new(now_us: i64, features: Features) -> Self {
        Self {
            now_us,
            holder: None,
            record: None,
            queue: Vec::new(),
            queue_last: 0,
            queues_expire: features.queues_expire,
            deadlines: BTreeMap::new(),
            listening: features.listeners.then(BTreeSet::new),
            notifications: Vec::new(),
        }
    }

    /// Returns the oracle's clock, in µs.
    pub fn now_us(&self) -> i64 {
        self.now_us
    }

    fn now(&self) -> i64 {
        self.now_us.div_euclid(1000)
    }

    /// Returns the time of the next expiry of a lease, queue or heartbeat, in µs. A record's expiry
    /// is left out, as the oracle knows it only to within a lease's TTL.
    pub fn next_expiry(&self) -> Option<i64> {
        let lease = self.holder.as_ref().and_then(|holder| holder.last);
        let queue = (self.queues_expire && !self.queue.is_empty()).then_some(self.queue_last);
        let deadlines = self.deadlines.values().copied().filter(|&last| last >= self.now());
        let all = lease.into_iter().chain(queue).chain(deadlines);
        all.min().map(|last| (last + 1) * 1000)
    }

    /// Whether the last grant is still on record.
    pub(crate) fn has_record(&self) -> bool {
        self.record.is_some()
    }

    fn holds(&self, token: Token) -> bool {
        self.holder.as_ref().is_some_and(|holder| holder.owner == Owner::Token(token))
    }

    /// Returns the record, if it describes the current holder's grant.
    fn holder_record(&self) -> Option<&Record> {
        self.record.as_ref().filter(|record| record.token.is_some_and(|token| self.holds(token)))
    }

    fn remaining(&self) -> i64 {
        match &self.holder {
            None => -2,
            Some(holder) => holder.last.map_or(-1, |last| last - self.now()),
        }
    }

    fn owner(&self) -> Option<Owner> {
        self.holder.as_ref().map(|holder| holder.owner)
    }

    /// To waiters, a lock with a fixed expiry is foreign too.
    fn holder_state(&self) -> HolderState {
        let foreign = self.owner() == Some(Owner::Foreign) || self.fixed_record().is_some();
        HolderState { remaining: self.remaining(), foreign }
    }

    fn set_ttl(&mut self, ttl: i64) {
        let last = self.now() + ttl;
        if let Some(holder) = &mut self.holder {
            holder.last = Some(last);
        }
    }

    /// Cuts the remaining time to the recorded TTL. More than that means that the clock stepped
    /// back.
    fn cap_remaining(&mut self) {
        let remaining = self.remaining();
        if let Some(ttl) = self.holder_record().map(|record| record.ttl)
            && (remaining > ttl || remaining == -1)
        {
            self.set_ttl(ttl);
        }
    }

    fn next_fence(&self) -> i64 {
        let last = self.record.as_ref().map_or(0, |record| record.fence);
        (last + 1).max(self.now_us)
    }

    fn write_record(&mut self, fence: i64, ttl: i64, token: Token, label: &'static str) {
        let last = self.record_end(fence);
        self.record = Some(Record { fence, ttl, token: Some(token), fixed: None, label, last });
    }

    /// Returns the last ms of a record that is written now.
    fn record_end(&self, fence: i64) -> i64 {
        // How far the fence is ahead of the clock, rounded up to whole ms.
        let ahead = -(-fence).div_euclid(1000) - self.now();
        self.now() + RECORD_TTL + ahead.max(0)
    }

    fn grant(&mut self, token: Token, ttl: i64, label: &'static str) -> i64 {
        let fence = self.next_fence();
        self.write_record(fence, ttl, token, label);
        self.holder = Some(Holder { owner: Owner::Token(token), last: Some(self.now() + ttl) });
        fence
    }

    fn rank(&self, token: Token) -> Option<usize> {
        self.queue.iter().position(|waiter| waiter.token == token)
    }

    fn leave(&mut self, token: Token) -> bool {
        let Some(at) = self.rank(token) else { return false };
        self.queue.remove(at);
        self.drop_idle_clients();
        true
    }

    /// Drops the deadlines of clients that have no waiters.
    fn drop_idle_clients(&mut self) {
        let queue = &self.queue;
        self.deadlines.retain(|client, _| queue.iter().any(|waiter| waiter.client == *client));
        if queue.is_empty() {
            self.queue_last = 0;
        }
    }

    fn forget_queue(&mut self) {
        self.queue.clear();
        self.drop_idle_clients();
    }

    fn heartbeat(&mut self, client: Client, window: i64) {
        let by = self.now() + window;
        let deadline = self.deadlines.entry(client).or_insert(by);
        *deadline = by.max(*deadline);
    }

    fn is_alive(&mut self, waiter: &Waiter) -> bool {
        let now = self.now();
        let Some(deadline) = self.deadlines.get_mut(&waiter.client) else { return false };
        if *deadline < now {
            return false;
        }
        if *deadline > now + FARTHEST_DEADLINE {
            *deadline = now + LONGEST_WINDOW;
        }
        let listening = self.listening.as_ref();
        !waiter.is_notified || listening.is_none_or(|listening| listening.contains(&waiter.client))
    }

    /// Removes up to `limit` dead waiters from the head, and returns the first live one. The
    /// caller's own tokens always count as live.
    fn first_live_waiter(&mut self, limit: usize, own_tokens: &[Token]) -> Option<Waiter> {
        let mut dead = 0;
        let found = loop {
            let Some(waiter) = self.queue.get(dead).cloned() else { break None };
            if own_tokens.contains(&waiter.token) || self.is_alive(&waiter) {
                break Some(waiter);
            }
            if dead == limit {
                break None;
            }
            dead += 1;
        };
        self.queue.drain(..dead);
        self.drop_idle_clients();
        found
    }

    /// Grants the free lock to the first live waiter, unless that waiter has to poll for it.
    fn hand_over(&mut self, own_tokens: &[Token]) -> Option<Token> {
        let head = self.first_live_waiter(HANDOVER_LIMIT, own_tokens)?;
        let is_own = own_tokens.contains(&head.token);
        if !head.is_notified && !is_own {
            return None;
        }
        let fence = self.grant(head.token, head.ttl, head.label);
        self.leave(head.token);
        if !is_own {
            let Waiter { client, token, ttl, .. } = head;
            self.notifications.push(Notification { client, token, fence, ttl });
        }
        Some(head.token)
    }

    /// Confirms a holder's grant, and returns its fence. Resets its TTL, unless that would shorten
    /// it.
    fn confirm(&mut self, token: Token, ttl: i64, label: &'static str) -> i64 {
        self.cap_remaining();
        let remaining = self.remaining();
        let fence = if let Some(record) = self.holder_record().cloned() {
            if remaining < ttl && record.ttl != ttl {
                self.write_record(record.fence, ttl, token, record.label);
            }
            record.fence
        } else {
            let fence = self.next_fence();
            self.write_record(fence, ttl, token, label);
            fence
        };
        if remaining < ttl {
            self.set_ttl(ttl);
        }
        self.leave(token);
        fence
    }

    fn acquire(&mut self, params: &AcquireParams) -> Response {
        let token = params.token;
        if self.holds(token) {
            return Response::Held(self.confirm(token, params.ttl, params.label));
        }
        if self.holder.is_none() {
            let granted = self.hand_over(&[token]);
            if granted == Some(token) {
                let fence = self.holder_record().map_or(0, |record| record.fence);
                return Response::Held(fence);
            }
            // A newcomer gets the lock only if the queue is empty.
            if granted.is_none() && self.queue.is_empty() {
                return Response::Held(self.grant(token, params.ttl, params.label));
            }
        }
        self.cap_remaining();
        let holder_state = self.holder_state();
        if !params.wait {
            return Response::Busy(holder_state);
        }
        let (rank, ticket) = self.join(params);
        Response::Queued { rank, ticket, holder_state }
    }

    /// Adds the token to the queue, and returns its rank and ticket.
    fn join(&mut self, params: &AcquireParams) -> (i64, i64) {
        let &AcquireParams { token, client, ttl, window, is_notified, label, .. } = params;
        self.first_live_waiter(CLEANUP_LIMIT, &[token]);
        let kept = self.rank(token).map(|at| self.queue.remove(at).ticket);
        let next = self.queue.last().map_or(1, |last| last.ticket + 1).max(self.now_us);
        let ticket = kept.unwrap_or(if params.ticket == 0 { next } else { params.ticket });
        let rank =
            self.queue.partition_point(|other| (other.ticket, other.token) < (ticket, token));
        self.queue.insert(rank, Waiter { ticket, token, client, ttl, is_notified, label });
        self.heartbeat(client, window);
        self.queue_last = self.now() + QUEUE_TTL;
        (count(rank), ticket)
    }

    /// Whether the first waiter polls a foreign lock soon after a heartbeat. Such a poll is none itself.
    #[expect(clippy::cast_precision_loss, reason = "the script computes with floats, too")]
    fn is_between_heartbeats(&self, client: Client, window: i64, own_tokens: &[Token]) -> bool {
        let is_recent = |deadline: &i64| (deadline - self.now()) as f64 > 0.7 * window as f64;
        self.deadlines.get(&client).is_some_and(is_recent)
            && self.queue.first().is_some_and(|first| own_tokens.contains(&first.token))
            && self.holder.is_some()
            && self.holder_state().foreign
    }

    fn poll(&mut self, client: Client, window: i64, waiters: &[(Token, i64)]) -> Response {
        let own_tokens: Vec<_> = waiters.iter().map(|&(token, _)| token).collect();
        if !self.is_between_heartbeats(client, window, &own_tokens) {
            if !self.queue.is_empty() {
                self.queue_last = self.now() + QUEUE_TTL;
            }
            if self.deadlines.contains_key(&client) {
                self.heartbeat(client, window);
            }
        }
        if self.holder.is_some() {
            self.first_live_waiter(CLEANUP_LIMIT, &own_tokens);
        } else {
            self.hand_over(&own_tokens);
        }
        let states = waiters.iter().map(|&(token, ttl)| {
            if self.holds(token) {
                TokenStatus::Held(self.confirm(token, ttl, ""))
            } else {
                self.rank(token).map_or(TokenStatus::Gone, |rank| TokenStatus::Queued(count(rank)))
            }
        });
        let states = states.collect();
        self.cap_remaining();
        Response::Polled(self.holder_state(), states)
    }

    fn release(&mut self, token: Token) -> Response {
        if self.holds(token) { self.force_release() } else { Response::NotHeld }
    }

    fn force_release(&mut self) -> Response {
        if self.holder.take().is_none() {
            return Response::NotHeld;
        }
        if self.hand_over(&[]).is_some() { Response::HandedOn } else { Response::Freed }
    }

    /// Withdraws a token. `frees_fixed` is set if its attempt holds the lock with a fixed expiry.
    fn cancel(&mut self, token: Token, frees_fixed: bool) -> Response {
        let left = self.leave(token);
        let held = self.holds(token) || frees_fixed;
        if held {
            self.holder = None;
        } else if left && self.fixed_record().is_some() {
            self.first_live_waiter(CLEANUP_LIMIT, &[]);
        }
        if self.holder.is_none() {
            self.hand_over(&[]);
        }
        match (held, left) {
            (true, _) => Response::PassedOn,
            (false, true) => Response::LeftQueue,
            (false, false) => Response::NothingToCancel,
        }
    }

    fn extend(&mut self, token: Token, ttl: i64) -> bool {
        if !self.holds(token) {
            return false;
        }
        let remaining = self.remaining();
        if remaining == -1 && self.record.as_ref().is_some_and(|record| record.fixed.is_some()) {
            return true;
        }
        let kept = self.record.as_ref().is_some_and(|record| record.ttl == ttl);
        if let Some(record) = &mut self.record
            && record.token == Some(token)
            && (record.ttl < ttl || remaining < ttl)
        {
            record.ttl = ttl;
        }
        // More remaining time than the recorded TTL means that the clock stepped back.
        let cut = self.record.as_ref().is_some_and(|record| record.token == Some(token) && kept);
        if remaining < ttl || cut {
            self.set_ttl(ttl);
        }
        true
    }

    fn inspect(&self) -> Response {
        let fixed = self.fixed_record();
        let holder_state = HolderState {
            foreign: self.holder_state().foreign && fixed.is_none(),
            ..self.holder_state()
        };
        let grant = self.holder_record().or(fixed);
        let grant = grant.map(|grant| (grant.fence, grant.ttl, grant.label.to_owned()));
        Response::Inspected { holder_state, grant, waiters: count(self.queue.len()) }
    }

    fn foreign_take(&mut self, ttl: Option<i64>) -> bool {
        let free = self.holder.is_none();
        if free {
            let last = ttl.map(|ttl| self.now() + ttl);
            self.holder = Some(Holder { owner: Owner::Foreign, last });
        }
        free
    }

    fn listen(&mut self, client: Client, listens: bool) {
        let Some(listening) = &mut self.listening else { return };
        if listens {
            listening.insert(client);
        } else {
            listening.remove(&client);
        }
    }
}

impl LockBackend for Oracle {
    fn features(&self) -> Features {
        Features { exact_fences: true, listeners: self.listening.is_some(), ..Features::REDIS }
    }

    fn set_clock(&mut self, now_us: i64) {
        self.now_us = now_us;
        let now = self.now();
        self.holder.take_if(|holder| holder.last.is_some_and(|last| last < now));
        self.record.take_if(|record| record.last < now);
        if self.queues_expire && self.queue_last < now {
            self.forget_queue();
        }
    }

    fn step(&mut self, op: &Op) -> (Response, Vec<Notification>) {
        let was_held = self.holder.is_some();
        let response = match op {
            Op::Acquire(params) => self.acquire(params),
            Op::Poll(client, window, waiters) => self.poll(*client, *window, waiters),
            Op::Release(token) => self.release(*token),
            Op::ForceRelease => self.force_release(),
            Op::Cancel(token) => self.cancel(*token, false),
            Op::AcquireFixed(token, value, expiry) => self.acquire_fixed(*token, *value, *expiry),
            Op::CancelFixed(token, is_release) => self.cancel_fixed(*token, *is_release),
            Op::Expire(value, change) => Response::Remaining(self.expire(*value, *change)),
            Op::Extend(token, ttl) => Response::Extended(self.extend(*token, *ttl)),
            Op::Inspect => self.inspect(),
            Op::ForeignTake(ttl) => Response::Foreign(self.foreign_take(*ttl)),
            Op::ForeignRelease => {
                let ours = |holder: &mut Holder| holder.owner == Owner::Foreign;
                Response::Foreign(self.holder.take_if(ours).is_some())
            }
            other => {
                match other {
                    Op::Listen(client, listens) => self.listen(*client, *listens),
                    Op::ForgetRecord => self.record = None,
                    Op::Delete => self.holder = None,
                    Op::Forget => {
                        (self.holder, self.record) = (None, None);
                        self.forget_queue();
                    }
                    _ => {}
                }
                Response::Nothing
            }
        };
        // The record of a lock without an expiry begins to expire when a script frees that lock.
        let is_script = !matches!(op, Op::ForeignRelease | Op::Delete);
        if was_held && self.holder.is_none() && is_script {
            let last = self.now() + RECORD_TTL;
            self.record.iter_mut().for_each(|record| record.last = record.last.min(last));
        }
        (response, std::mem::take(&mut self.notifications))
    }
}

fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}
