//! The overloads that show what flow control costs: many calls for free locks, on distant servers too.

use std::ops::Range;
use std::time::Duration;

use super::PileUp;
use super::script::{Overload, PROMPT, SLOW_AT, Script, Step, Wish};
use crate::deployment::Deployment;
use crate::ms;
use crate::plan::Plan;
use crate::rng::Rng;
use crate::violation::Rule;

/// When the calls of a stream stop coming.
const STREAM_END: Duration = ms(28_000);
/// The time in which the overload of a stream counts as lasting.
const LASTING: Range<Duration> = ms(18_000)..STREAM_END;
/// The most that the simulated network adds to a round trip.
const JITTER: Duration = ms(10);

impl Script {
    /// Adds an overload that uses these `locks`, and leases on the `others`, which must not be lost.
    pub(super) fn add_traffic(
        &mut self,
        plan: &Plan,
        locks: impl Iterator<Item = u32>,
        others: &[u32],
        servers: &dyn Deployment,
        rng: &mut Rng,
    ) {
        self.window = None;
        let is_plain = plan.backend.name != "pooler" && !servers.profile().waits_for_replicas;
        // A surge fills the shared connection with several seconds of work.
        let ttl_ms = if self.overload == Overload::Surge && is_plain { 2_500 } else { 10_000 };
        for lock in others.chunks(1) {
            self.acquire(rng.millis(0..3_000), lock, ttl_ms, Wish::Hold { is_shared: false });
        }
        // The client has then used each script once.
        self.acquire(ms(0), &[999], 30_000, Wish::Wait);
        self.round_trip = ms(rng.pick(&[0, 20, 80, 300][..if is_plain { 4 } else { 2 }]));
        // The simulated PostgreSQL copies its tables for each commit, so it gets fewer locks.
        let scale = if matches!(plan.backend.name, "postgres" | "pooler") { 1 } else { 3 };
        match self.overload {
            Overload::Burst => self.add_burst(locks, is_plain, rng),
            Overload::Surge => {
                // The later the server turns slow, the more requests are ahead of the renewals.
                let (round_trips, rate) = rng.pick(&[(1, 200), (2, 200), (3, 300), (9, 900)]);
                self.set_rate(rate);
                let delay = (self.round_trip + JITTER) * round_trips;
                self.steps[0] = (SLOW_AT + delay, Step::SlowDown);
                let locks: Vec<_> = locks.take(1_000 * scale as usize).collect();
                self.acquire(SLOW_AT, &locks, 30_000, Wish::Wait);
            }
            _ => {
                self.set_rate(200 * rng.pick(&[1, scale]));
                self.add_stream(locks, servers.profile().waits_for_replicas, rng);
            }
        }
    }

    /// Adds short leases on the `others`, and a surge that they survive only if the window grows slowly.
    pub(super) fn add_surge_at_full_server(
        &mut self,
        mut locks: impl Iterator<Item = u32>,
        others: &[u32],
    ) {
        self.window = None;
        self.round_trip = ms(80);
        self.set_rate(300);
        // The first client of a PostgreSQL opens its spare for the cleanup, so the other one goes first.
        self.steps.push((ms(0), Step::Block(998)));
        self.acquire(ms(1_000), others, 3_000, Wish::Hold { is_shared: false });
        self.acquire(ms(1_000), &[999], 30_000, Wish::Wait);
        self.steps.push((ms(2_250), Step::RefuseConnections));
        // Each stall keeps a burst in flight. Together they cover all phases of the renewals, so that
        // one of those asks for the spare connection.
        for at in [2_250, 3_500, 4_750, 6_000].map(ms) {
            let burst: Vec<_> = locks.by_ref().take(200).collect();
            self.acquire(at, &burst, 30_000, Wish::Wait);
            self.steps.push((at + self.round_trip, Step::StallFirstNode(ms(650))));
        }
        self.steps[0] = (SLOW_AT + (self.round_trip + JITTER) * 2, Step::SlowDown);
        let surge: Vec<_> = locks.take(1_500).collect();
        self.acquire(SLOW_AT, &surge, 30_000, Wish::Wait);
    }

    fn set_rate(&mut self, rate: u32) {
        self.time_per_name = self.time_per_name * self.rate / rate;
        self.rate = rate;
    }

    fn add_burst(&mut self, locks: impl Iterator<Item = u32>, is_plain: bool, rng: &mut Rng) {
        self.set_rate(rng.pick(&[3_000, 20_000, 100_000]));
        self.speed_up = 1;
        let count = rng.pick(&[100, 300, 1_000, 1_000]);
        let work = ms(1_000) * count * 2 / self.rate;
        // A pooler takes one batch at a time, and replicas cost each call a further request.
        let timeout = ((self.round_trip + JITTER) * 3 + work) * if is_plain { 1 } else { 5 };
        let locks: Vec<_> = locks.take(count as usize).collect();
        self.acquire(SLOW_AT, &locks, 30_000, Wish::Within(timeout));
    }

    fn add_stream(
        &mut self,
        mut locks: impl Iterator<Item = u32>,
        has_replicas: bool,
        rng: &mut Rng,
    ) {
        let size = rng.pick(&[1, 1, 2]);
        let calls_per_second = self.rate / 2 / size * rng.pick(&[3, 6]) / 2;
        // Each of a call's requests waits behind the smallest window, and replicas cost a further one.
        let requests = size * (1 + u32::from(has_replicas));
        let least = self.round_trip * 3 * size + ms(200) * requests;
        let timeout = ms(rng.pick(&[300, 1_000, 2_000])).max(least);
        let is_outside = rng.one_in(2);
        let patient = Wish::Patient(timeout * 2 + PROMPT);
        let mut at = SLOW_AT;
        while at < STREAM_END
            && let Some(lock) = locks.next()
        {
            if rng.one_in(20) {
                self.acquire(at, &[lock], 30_000, patient);
            } else if rng.one_in(calls_per_second.into()) {
                self.acquire(at, &[999, 999], 30_000, Wish::Wait);
            } else {
                let second = if size == 2 { locks.next() } else { None };
                let wish = Wish::Impatient { timeout: (!is_outside).then_some(timeout), second };
                self.acquire(at, &[lock], 30_000, wish);
                self.steps.extend(is_outside.then_some((at + timeout, Step::Cancel(lock))));
            }
            at += ms(rng.number(0..2_000)) / calls_per_second;
        }
    }
}

impl PileUp {
    /// Notes that the work for a call's locks was in vain.
    pub(super) fn note_failure(&mut self, lock: u32, wish: Option<Wish>) {
        if let Some(Wish::Impatient { second, .. }) = wish {
            self.failed_locks.extend(second.into_iter().chain([lock]));
        }
    }

    /// Checks that the server of a stream spends 80 % of its time on calls that succeed.
    pub(super) fn check_useful_work(&mut self) {
        let is_useful = |(at, lock): &&(Duration, u32)| {
            LASTING.contains(at) && !self.failed_locks.contains(lock)
        };
        let useful: Duration =
            self.servers.work.iter().filter(is_useful).map(|_| self.script.time_per_name).sum();
        let percent = 100.0 * useful.div_duration_f64(LASTING.end.saturating_sub(LASTING.start));
        if percent < 80.0 && !self.failed_locks.is_empty() {
            let message = format!("{percent:.0} % of the server's time goes to calls that succeed");
            self.io.fail(Rule::NoWaste, None, message);
        }
    }
}
