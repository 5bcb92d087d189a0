//! When each lease of a client is renewed, and when it runs out. It is given the time, and says
//! what is due.

use std::collections::BTreeSet;
use std::time::Duration;

use rustc_hash::FxHashMap;

use crate::backend::Claim;
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, Result};
use crate::base::token::Token;

/// A renewal that is due within this time is done now, together with others.
const BATCH: Duration = Duration::from_millis(5);
/// When we renew at all, we also renew leases that are due within this part (1/40) of their TTL.
/// Otherwise leases that were taken one by one would be renewed one by one for ever, at the cost of
/// a request and a wake-up each.
const GOES_ALONG: u32 = 40;
/// How long we wait for an answer at least, however short the TTL.
const SHORTEST_ANSWER: Duration = Duration::from_millis(50);
/// The delay of [`LeaseSchedule::confirm_soon`]. A lease that is released sooner costs no request.
const SOON: Duration = Duration::from_millis(200);
/// If a lease is renewed for this long, one warning is logged: its holder may hang.
const LONG_HOLD: Duration = Duration::from_secs(600);

/// The leases of one client, each known by an `H`.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq))]
pub(crate) struct LeaseSchedule<H> {
    entries: FxHashMap<Token, Entry<H>>,
    due: BTreeSet<(Moment, Token)>,
    /// Until when nobody has to look.
    asleep_until: Moment,
    /// When a server was last found to be another one, or to have forgotten everything, maybe.
    suspected_at: Moment,
}

/// The times that a lease is kept by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeaseTimes {
    /// Its TTL.
    pub ttl: Duration,
    /// Whether it is renewed.
    pub renew: bool,
    /// Since when it is held.
    pub since: Moment,
    /// The end of the lease that the server gave.
    pub until: Moment,
    /// Where `max_hold` ends it.
    pub ends_at: Moment,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Entry<H> {
    holding: H,
    times: LeaseTimes,
    /// When the server is asked to extend it next.
    renew_at: Moment,
    /// Whether its holder is releasing it, or has abandoned it.
    being_released: bool,
    /// Whether a renewal is under way. There is one at a time: two could overtake each other on the
    /// way.
    in_flight: bool,
    /// When that one was sent.
    asked_at: Moment,
    warn_at: Moment,
    due: Moment,
}

impl<H> Entry<H> {
    fn valid_until(&self) -> Moment {
        self.times.until.min(self.times.ends_at)
    }

    /// A renewal is sent.
    fn ask(&mut self, now: Moment) {
        self.in_flight = true;
        self.asked_at = now;
    }

    fn next_due(&self) -> Moment {
        let renewal = if self.in_flight { Moment::NEVER } else { self.renew_at };
        self.valid_until().min(renewal).min(self.warn_at)
    }
}

/// What is due now.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Due<H> {
    /// Renew these in one batch.
    pub renewals: Vec<H>,
    /// The time of these is over: mark them lost. They are out of the schedule.
    pub lapsed: Vec<H>,
    /// These have been renewed for so long that a warning is due.
    pub long_held: Vec<H>,
    /// When something is due next.
    pub next: Moment,
}

/// How a renewal ended.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(crate) enum RenewalOutcome {
    /// The lease is valid until then at least.
    Prolonged(Moment),
    /// The server does not have the lease any more: mark it lost, if it is held.
    Refused,
    /// There was no answer; it is tried again.
    Failed(Error),
}

/// A lease is renewed a third of its TTL after the request that it counts from.
fn renewal_due(until: Moment, ttl: Duration) -> Moment {
    until - ttl * 2 / 3
}

/// How long we wait for the answer to a batch of renewals: a third of the shortest TTL, which
/// leaves time for another try on another connection.
pub(crate) fn answer_time<'a>(claims: impl Iterator<Item = &'a Claim>) -> Duration {
    (claims.map(Claim::ttl).min().unwrap_or_default() / 3).max(SHORTEST_ANSWER)
}

impl<H> Default for LeaseSchedule<H> {
    fn default() -> Self {
        Self {
            entries: FxHashMap::default(),
            due: BTreeSet::new(),
            asleep_until: Moment::NEVER,
            suspected_at: Moment::from_nanos(0),
        }
    }
}

impl<H> LeaseSchedule<H> {
    /// Adds a lease; true if it is due before the timer would wake.
    pub(crate) fn add(&mut self, token: Token, holding: H, times: LeaseTimes) -> bool {
        let renew_at = if times.until < valid_until(self.suspected_at, times.ttl) {
            // It was asked for before that: maybe another server said so.
            self.suspected_at
        } else if times.renew {
            renewal_due(times.until.min(times.ends_at), times.ttl)
        } else {
            Moment::NEVER
        };
        let is_endless = times.renew && times.ends_at == Moment::NEVER;
        let warn_at = if is_endless { times.since + LONG_HOLD } else { Moment::NEVER };
        let mut entry = Entry {
            holding,
            times,
            renew_at,
            being_released: false,
            in_flight: false,
            asked_at: Moment::from_nanos(0),
            warn_at,
            due: Moment::NEVER,
        };
        entry.due = entry.next_due();
        let sooner = entry.due < self.asleep_until;
        self.due.insert((entry.due, token));
        self.entries.insert(token, entry);
        sooner
    }

    /// Stops renewing a lease, because its holder gives it up. The schedule still contains its
    /// token until it is removed or runs out.
    pub(crate) fn stop_renewing(&mut self, token: &Token) {
        // Its entry in `due` stays as it was, to save time here: `take_due` corrects it.
        if let Some(entry) = self.entries.get_mut(token) {
            entry.times.renew = false;
            entry.being_released = true;
            entry.renew_at = Moment::NEVER;
            entry.warn_at = Moment::NEVER;
        }
    }

    /// Removes a lease that is over.
    pub(crate) fn remove(&mut self, token: &Token) -> Option<H> {
        let entry = self.entries.remove(token)?;
        self.due.remove(&(entry.due, *token));
        Some(entry.holding)
    }

    /// Makes the renewal of some leases due now, because the server may have forgotten them. A lease
    /// that is not renewed is only confirmed.
    pub(crate) fn confirm(&mut self, now: Moment, meant: impl Fn(&H) -> bool) {
        self.suspected_at = now;
        let free = |entry: &Entry<H>| !entry.being_released && !entry.in_flight;
        let held = self.entries.iter().filter(|(_, entry)| free(entry) && meant(&entry.holding));
        let tokens: Vec<Token> = held.map(|(token, _)| *token).collect();
        for token in tokens {
            self.update(&token, |entry| entry.renew_at = entry.renew_at.min(now));
        }
    }

    /// Brings the first renewal of a lease forward; true if it is due before the timer would wake. A
    /// lease that is not renewed is only confirmed.
    pub(crate) fn confirm_soon(&mut self, token: &Token, now: Moment) -> bool {
        self.update(token, |entry| entry.renew_at = entry.renew_at.min(now + SOON));
        now + SOON < self.asleep_until
    }

    /// The lease with this token, unless it is over.
    pub(crate) fn get(&self, token: &Token) -> Option<&H> {
        self.entries.get(token).map(|entry| &entry.holding)
    }

    /// Whether a lease with this token is here.
    pub(crate) fn contains(&self, token: &Token) -> bool {
        self.entries.contains_key(token)
    }

    /// Changes an entry, and moves it to where it is due next.
    fn update(&mut self, token: &Token, change: impl FnOnce(&mut Entry<H>)) {
        if let Some(entry) = self.entries.get_mut(token) {
            self.due.remove(&(entry.due, *token));
            change(entry);
            entry.due = entry.next_due();
            self.due.insert((entry.due, *token));
        }
    }

    /// Marks a renewal as under way; false if there is one already, `None` if there is no such
    /// lease.
    pub(crate) fn begin_renewal(&mut self, token: &Token, now: Moment) -> Option<bool> {
        let free = !self.entries.get(token)?.in_flight;
        if free {
            self.update(token, |entry| entry.ask(now));
        }
        Some(free)
    }

    /// Notes the answer to a renewal.
    pub(crate) fn renewal_answered(
        &mut self,
        token: &Token,
        answer: Result<Option<Moment>>,
        now: Moment,
    ) -> RenewalOutcome {
        let suspected_at = self.suspected_at;
        match answer {
            Ok(Some(until)) => {
                self.update(token, |entry| {
                    entry.in_flight = false;
                    entry.times.until = entry.times.until.max(until);
                    entry.renew_at = if entry.asked_at < suspected_at {
                        suspected_at
                    } else if entry.times.renew {
                        renewal_due(until, entry.times.ttl)
                    } else {
                        Moment::NEVER
                    };
                });
                RenewalOutcome::Prolonged(until)
            }
            Ok(None) => {
                self.remove(token);
                RenewalOutcome::Refused
            }
            Err(error) => {
                self.update(token, |entry| {
                    entry.in_flight = false;
                    // A lease that is not renewed is retried too: nothing else would reconnect, and
                    // its holder would never learn that the server has restarted.
                    let pause = entry.times.ttl / 20;
                    entry.renew_at =
                        now + pause.clamp(Duration::from_millis(10), Duration::from_secs(1));
                });
                RenewalOutcome::Failed(error)
            }
        }
    }
}

impl<H: Clone> LeaseSchedule<H> {
    fn due_by(&self, horizon: Moment) -> Vec<Token> {
        let due = self.due.iter().take_while(|(at, _)| *at <= horizon);
        due.map(|(_, token)| *token).collect()
    }

    /// Returns what is due now, and marks those renewals as under way.
    pub(crate) fn take_due(&mut self, now: Moment) -> Due<H> {
        let horizon = now + BATCH;
        let mut due =
            Due { renewals: vec![], lapsed: vec![], long_held: vec![], next: Moment::NEVER };
        let mut longest = Duration::ZERO;
        for token in self.due_by(horizon) {
            let Some(entry) = self.entries.get(&token) else {
                continue;
            };
            if entry.valid_until() <= now {
                due.lapsed.extend(self.remove(&token));
            } else if !entry.in_flight && entry.renew_at <= horizon {
                longest = longest.max(entry.times.ttl);
                due.renewals.push(entry.holding.clone());
                self.update(&token, |entry| entry.ask(now));
            } else if entry.warn_at <= now {
                due.long_held.push(entry.holding.clone());
                self.update(&token, |entry| entry.warn_at = Moment::NEVER);
            } else {
                self.update(&token, |_| {});
            }
        }
        if !due.renewals.is_empty() {
            for token in self.due_by(now + longest / GOES_ALONG) {
                let goes_along = |entry: &&Entry<H>| {
                    !entry.in_flight && entry.renew_at <= now + entry.times.ttl / GOES_ALONG
                };
                if let Some(entry) = self.entries.get(&token).filter(goes_along) {
                    due.renewals.push(entry.holding.clone());
                    self.update(&token, |entry| entry.ask(now));
                }
            }
        }
        due.next = self.due.first().map_or(Moment::NEVER, |(at, _)| *at);
        self.asleep_until = due.next;
        due
    }
}

#[cfg(feature = "model")]
impl<H: std::hash::Hash> std::hash::Hash for LeaseSchedule<H> {
    fn hash<S: std::hash::Hasher>(&self, state: &mut S) {
        crate::base::hash_map(&self.entries, state);
        // `due` says the same again.
        (self.asleep_until, self.suspected_at).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(9);
    const START: Moment = Moment::from_nanos(1_000_000_000);

    fn schedule(times: impl FnOnce(&mut LeaseTimes)) -> (LeaseSchedule<&'static str>, Token) {
        let token = Token::generate().unwrap();
        let mut of = LeaseTimes {
            ttl: TTL,
            renew: true,
            since: START,
            until: START + TTL,
            ends_at: Moment::NEVER,
        };
        times(&mut of);
        let mut schedule = LeaseSchedule::default();
        assert!(schedule.add(token, "lease", of), "the timer slept for ever");
        (schedule, token)
    }

    #[test]
    fn a_lease_is_extended_at_a_third_and_once_at_a_time() {
        let (mut schedule, token) = schedule(|_| {});
        let due = schedule.take_due(START);
        assert!(due.renewals.is_empty() && due.next == START + TTL / 3);
        assert_eq!(schedule.take_due(START + TTL / 3).renewals, ["lease"]);
        let due = schedule.take_due(START + TTL / 2);
        assert!(due.renewals.is_empty() && due.next == START + TTL);
        assert_eq!(schedule.begin_renewal(&token, START), Some(false));
        schedule.renewal_answered(&token, Ok(Some(START + TTL * 2)), START + TTL / 2);
        assert_eq!(schedule.take_due(START + TTL / 2).next, START + TTL * 4 / 3);
    }

    #[test]
    fn leases_that_are_due_soon_go_along_with_one_that_is_due() {
        let (mut schedule, _) = schedule(|_| {});
        for (name, later_ms) in [("soon", 200), ("later", 300)] {
            let since = START + Duration::from_millis(later_ms);
            let until = since + TTL;
            let times = LeaseTimes { ttl: TTL, renew: true, since, until, ends_at: Moment::NEVER };
            schedule.add(Token::generate().unwrap(), name, times);
        }
        assert!(schedule.take_due(START + TTL / 3 - BATCH * 2).renewals.is_empty());
        assert_eq!(schedule.take_due(START + TTL / 3).renewals, ["lease", "soon"]);
        let later = START + TTL / 3 + Duration::from_millis(300);
        assert_eq!(schedule.take_due(later).renewals, ["later"]);
    }

    #[test]
    fn a_lapsed_lease_is_told_once_and_not_kept() {
        let (mut schedule, token) = schedule(|times| times.renew = false);
        assert_eq!(schedule.take_due(START).next, START + TTL);
        assert_eq!(schedule.take_due(START + TTL).lapsed, ["lease"]);
        assert!(!schedule.contains(&token) && schedule.take_due(START + TTL * 2).lapsed.is_empty());
    }

    #[test]
    fn a_lease_that_is_left_is_kept_until_it_lapses_but_not_extended() {
        let (mut schedule, token) = schedule(|_| {});
        schedule.take_due(START);
        schedule.stop_renewing(&token);
        let due = schedule.take_due(START + TTL / 3);
        assert!(due.renewals.is_empty() && due.next == START + TTL && schedule.contains(&token));
        schedule.take_due(due.next);
        assert!(!schedule.contains(&token));
    }

    #[test]
    fn every_lease_is_confirmed_when_the_server_may_have_forgotten_it() {
        for renew in [true, false] {
            let (mut schedule, token) = schedule(|times| times.renew = renew);
            schedule.take_due(START);
            schedule.confirm(START, |_| true);
            assert_eq!(schedule.take_due(START).renewals, ["lease"]);
            schedule.renewal_answered(&token, Ok(Some(START + TTL)), START);
            let next = if renew { START + TTL / 3 } else { START + TTL };
            assert_eq!(schedule.take_due(START).next, next);
            schedule.stop_renewing(&token);
            schedule.confirm(START, |_| true);
            assert!(schedule.take_due(START).renewals.is_empty(), "it is being released");
        }
    }

    #[test]
    fn what_was_asked_for_before_the_server_was_suspected_is_confirmed() {
        let (mut schedule, token) = schedule(|_| {});
        schedule.take_due(START);
        let (sent, suspected) = (START + TTL / 9, START + TTL / 8);
        assert_eq!(schedule.begin_renewal(&token, sent), Some(true));
        schedule.confirm(suspected, |_| true);
        schedule.renewal_answered(&token, Ok(Some(valid_until(sent, TTL))), suspected);
        assert_eq!(schedule.take_due(suspected).renewals, ["lease"]);
        // What is answered to a later question is the word of the present server.
        let until = valid_until(suspected, TTL);
        schedule.renewal_answered(&token, Ok(Some(until)), suspected);
        let times =
            LeaseTimes { ttl: TTL, renew: false, since: sent, until, ends_at: Moment::NEVER };
        schedule.add(Token::generate().unwrap(), "later", times);
        assert!(schedule.take_due(suspected).renewals.is_empty());
        let until = valid_until(sent, TTL);
        schedule.add(Token::generate().unwrap(), "before", LeaseTimes { until, ..times });
        assert_eq!(schedule.take_due(suspected).renewals, ["before"]);
    }

    #[test]
    fn max_hold_ends_what_is_extended() {
        let end = START + Duration::from_secs(12);
        let (mut schedule, token) = schedule(|times| times.ends_at = end);
        schedule.take_due(START + TTL / 3);
        schedule.renewal_answered(&token, Ok(Some(START + TTL * 2)), START + TTL / 3);
        assert_eq!(schedule.take_due(end).lapsed, ["lease"]);
    }

    #[test]
    fn a_failed_extension_is_tried_again_soon() {
        let (mut schedule, token) = schedule(|_| {});
        let now = START + TTL / 3;
        schedule.take_due(now);
        schedule.renewal_answered(&token, Err(Error::unavailable("down")), now);
        assert_eq!(schedule.take_due(now).next, now + TTL / 20);
    }
}
