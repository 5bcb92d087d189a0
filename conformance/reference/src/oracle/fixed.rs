//! Locks with a fixed expiry, as `core/src/protocol/redis/README.md` describes them.

use super::{CLEANUP_LIMIT, Holder, Oracle, Record};
use crate::locks::{Change, Client, Owner, Response, Token};

/// What the record of a fixed-expiry lock has in place of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Fixed {
    value: Owner,
    /// `None` if the lock began as a lease.
    attempt: Option<Token>,
    stamp: Stamp,
    /// A bit for the request number of each addition. Tests use too few to displace one.
    additions: u8,
}

/// The last request that set the expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stamp {
    None,
    /// The acquire of a caller-chosen value, with the lock's last ms, or `None` without an expiry.
    Attempt(Option<i64>),
    /// A client's request with this number.
    Set(Client, u8),
}

impl Oracle {
    /// Returns the record, if it describes a fixed expiry for the lock's current value.
    pub(super) fn fixed_record(&self) -> Option<&Record> {
        let is_of_holder = |fixed: Fixed| Some(fixed.value) == self.owner();
        self.record.as_ref().filter(|record| record.fixed.is_some_and(is_of_holder))
    }

    /// Whether the lock is free, and its last grant had a fixed expiry.
    pub(crate) fn is_free_after_fixed_expiry(&self) -> bool {
        self.holder.is_none() && self.record.as_ref().is_some_and(|record| record.fixed.is_some())
    }

    /// Returns the record, if the current lock is known to be the one that this attempt took.
    pub(super) fn taken_by(&self, attempt: Token, is_release: bool) -> Option<Record> {
        let record = self.fixed_record()?;
        let (fixed, last) = (record.fixed?, self.holder.as_ref()?.last);
        let is_same = fixed.value != Owner::Foreign
            || fixed.stamp == Stamp::Attempt(last) && (last.is_some() || is_release);
        (fixed.attempt == Some(attempt) && is_same).then(|| record.clone())
    }

    /// Writes the record of a lock that lasts `remaining` ms; `None` without an expiry.
    fn write_fixed_record(&mut self, record: &Record, fixed: Fixed, remaining: Option<i64>) {
        let last = remaining.map_or(i64::MAX, |left| self.record_end(record.fence) + left.max(0));
        self.record = Some(Record { token: None, fixed: Some(fixed), last, ..*record });
    }

    pub(super) fn acquire_fixed(
        &mut self,
        token: Token,
        value: Owner,
        ttl: Option<i64>,
    ) -> Response {
        if let Some(record) = self.taken_by(token, false) {
            return Response::Fixed(record.fence, self.remaining());
        }
        if self.holder.is_none() {
            self.hand_over(&[]);
        }
        let is_free = self.holder.is_none() && self.queue.is_empty();
        if !is_free && !self.holds(token) {
            self.cap_remaining();
            return Response::Busy(self.holder_state());
        }
        let (fence, is_chosen) = (self.next_fence(), value == Owner::Foreign);
        let last = ttl.map(|ttl| self.now() + ttl - i64::from(is_chosen));
        let stamp = if is_chosen { Stamp::Attempt(last) } else { Stamp::None };
        let record =
            Record { fence, ttl: ttl.unwrap_or(0), token: None, fixed: None, label: "", last: 0 };
        self.write_fixed_record(
            &record,
            Fixed { value, attempt: Some(token), stamp, additions: 0 },
            ttl,
        );
        self.holder = Some(Holder { owner: value, last });
        self.first_live_waiter(CLEANUP_LIMIT, &[]);
        Response::Fixed(fence, self.remaining())
    }

    pub(super) fn cancel_fixed(&mut self, token: Token, is_release: bool) -> Response {
        let grant = self.taken_by(token, is_release);
        if let (Some(record), Some(value @ Owner::Foreign)) = (&grant, self.owner()) {
            let fixed = Fixed { value, attempt: Some(token), stamp: Stamp::None, additions: 0 };
            self.write_fixed_record(record, fixed, Some(0));
        }
        self.cancel(token, grant.is_some())
    }

    /// Returns the time that the lock has left afterwards.
    pub(super) fn expire(&mut self, value: Owner, change: Change) -> i64 {
        if self.owner() != Some(value) {
            return -2;
        }
        let remaining = self.remaining();
        let addition = if let Change::Add(_, number @ 1..) = change { 1 << number } else { 0 };
        let known = self.fixed_record().and_then(|record| record.fixed);
        if known.is_some_and(|fixed| fixed.additions & addition != 0) {
            return remaining;
        }
        let (mut left, stamp) = match change {
            Change::Check => {
                let capped = |ttl: i64| if remaining == -1 { ttl } else { remaining.min(ttl) };
                return self.holder_record().map_or(remaining, |lease| capped(lease.ttl));
            }
            Change::Touch => return remaining,
            Change::Add(..) if remaining == -1 => return -1,
            Change::Add(ms, _) if remaining + ms > 0 => (Some(remaining + ms), None),
            Change::Add(..) => (Some(remaining), None),
            Change::Release | Change::ReleaseWithLimit => {
                self.force_release();
                return 0;
            }
            Change::Set(ms, client, number) => (ms, Some((client, number))),
        };
        if let Some(record) = self.holder_record().or(self.fixed_record()).cloned() {
            let mut fixed = record.fixed.unwrap_or(Fixed {
                value,
                attempt: None,
                stamp: Stamp::None,
                additions: 0,
            });
            if let Some((client, number)) = stamp {
                if matches!(fixed.stamp, Stamp::Set(by, last) if by == client && last >= number) {
                    return remaining;
                }
                fixed.stamp = Stamp::Set(client, number);
            }
            if value == Owner::Foreign {
                left = left.map(|left| left - i64::from(stamp.is_some() && left > 1));
            }
            fixed.additions |= addition;
            self.write_fixed_record(&record, fixed, left);
        }
        self.holder =
            Some(Holder { owner: value, last: left.map(|left| self.now() + left.max(1)) });
        left.unwrap_or(-1)
    }
}
