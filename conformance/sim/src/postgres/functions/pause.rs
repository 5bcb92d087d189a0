//! `sql/pause.sql`: the pause after a crash or a fail-over.

use super::{Claim, HOUR, Result, SECOND, Transaction, slots};
use crate::postgres::tables::{Boot, Lock, Sharer, Tidying, Used};

/// The longest TTL whose commit doesn't wait for the disk, in ms: `boot.brief`.
pub(super) const BRIEF: i64 = 30_000;

pub(super) fn pause_for(ttl: i64) -> i64 {
    if ttl > 86_400_000 { 0 } else { ttl.min(30_000) }
}

impl Transaction<'_> {
    pub(super) fn keep(&mut self, ttl: i64) {
        self.is_durable |= ttl > self.boot.map_or(0, |_| BRIEF);
    }

    /// Returns the end of the pause, or 0. `None` means that `use()` has to be called.
    pub(super) fn opens(&self, ttl: i64, ahead: i64) -> Option<i64> {
        let boot = self.boot?;
        let is_ready = (self.end_of(ahead)..=self.now + 90 * SECOND).contains(&boot.marked)
            && boot.longest >= pause_for(ttl)
            && boot.opens <= self.end_of(boot.longest);
        is_ready.then_some(if boot.opens > self.now { boot.opens } else { 0 })
    }

    pub(super) fn pauses(&self) -> bool {
        self.boot.is_none_or(|boot| boot.opens > self.now)
    }

    /// `use()`.
    pub(super) fn record_use(&mut self, ttl: i64) -> bool {
        if self.opens(ttl, 30_000).is_some() {
            return false;
        }
        let (now, timeline) = (self.now, self.database.timeline);
        let used = self.tables.used.unwrap_or(Used { until: 0, longest: 0, timeline });
        let (until, longest) = (now + 60 * SECOND, used.longest.max(pause_for(ttl)));
        let opens = match self.boot {
            Some(boot) if boot.opens > now => boot.opens.min(self.end_of(longest)),
            None if used.timeline != timeline || used.until + 60 * SECOND >= now => {
                self.end_of(longest)
            }
            _ => 0,
        };
        self.is_durable = true;
        self.boot = Some(Boot { opens, marked: until, longest });
        self.tables.used = Some(Used { until, longest, timeline });
        self.tables.tidying.get_or_insert(Tidying { due: now + HOUR, floor: 0 });
        self.due_tidying().is_some()
    }

    pub(super) fn reclaim(
        &mut self,
        name: &str,
        claim: &Claim,
        fence: i64,
        slot: i64,
    ) -> Result<&'static str> {
        let mut lock = self.row(name)?;
        let Some(opens) = self.opens(claim.ttl, 0) else { return Ok("unready") };
        let (token, mode) = (&claim.token, slots(&claim.token));
        let is_owner = lock.has_token(token);
        let is_rival = |other: &Sharer| {
            let conflicts = mode.is_none_or(|mode| {
                (mode == 0) != (slots(&other.token) == Some(0)) || mode > 0 && other.slot == slot
            });
            *other.name == *name && other.token != *token && conflicts
        };
        let prevails = |it: &Sharer| it.fence > fence && it.until > 0 || it.confirmed == opens;
        if opens == 0
            || fence <= lock.forced
            || mode.is_none() && (fence < lock.fence || fence == lock.fence && !is_owner)
            || !is_owner && (lock.confirmed == opens || lock.token.is_some() && fence < lock.fence)
            || self.tables.sharers.iter().any(|other| is_rival(other) && prevails(other))
            || self.tables.sharer(token).is_some_and(|own| own.until == 0)
            || fence > lock.fence && !self.may_mint(name)
        {
            return Ok("0");
        }
        self.tables.sharers.iter_mut().filter(|it| is_rival(it)).for_each(|it| it.until = 0);
        lock.waiting -= self.tables.delete_waiter(token);
        let (token, ttl, label) = (token.clone(), claim.ttl, claim.label.clone());
        let (until, confirmed) = (self.end_of(ttl), opens);
        if let Some(mode) = mode {
            if let Some(own) = self.tables.sharer(&token) {
                (own.until, own.confirmed) = (own.until.max(until), confirmed);
            } else {
                let name = lock.name.clone();
                self.insert_sharer(Sharer {
                    name,
                    fence,
                    token,
                    slot,
                    until,
                    ttl,
                    label,
                    confirmed,
                })?;
                (lock.low, lock.sharing) = (lock.low.min(fence), lock.sharing + 1);
            }
            (lock.token, lock.reading) = (None, mode == 0);
        } else {
            let (until, ttl) =
                if is_owner { (until.max(lock.until), ttl.max(lock.ttl)) } else { (until, ttl) };
            lock = Lock { token: Some(token), until, ttl, label, confirmed, ..lock };
        }
        lock.fence = lock.fence.max(fence);
        self.keep(ttl);
        self.save(lock);
        Ok("1")
    }
}
