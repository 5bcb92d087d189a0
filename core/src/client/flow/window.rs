//! Sizes the window of one server: how many requests may be in flight to it.
//!
//! To keep a distant server busy, a client needs many requests in flight. On a slow server, that
//! many requests would delay the renewals. So while the client holds short leases, a window has a
//! fast start only if their renewals can pass it on a second connection.

use std::collections::VecDeque;
use std::time::Duration;

use crate::base::clock::Moment;

// The times and sizes here are tuned, not derived. To try others: `make sim LOAD=PileUp`.

/// A window grows while requests queue at the server for less than this. The value is above the
/// usual jitter of a busy process, and far below the time that a short lease has for its renewal.
pub(super) const LOW_DELAY: Duration = Duration::from_millis(25);
/// A window shrinks if requests queue for longer than this. The gap to [`LOW_DELAY`] keeps a process
/// that reads its responses late from shrinking it.
const HIGH_DELAY: Duration = Duration::from_millis(150);
/// A size that no response has confirmed for this long is forgotten, as the server may have turned
/// slow since. TCP restarts its window after an idle period for the same reason.
const SIZE_LIFETIME: Duration = Duration::from_millis(500);
/// A backlog counts as a passing burst while its requests wait for no longer than this, or than three
/// latencies. Longer waits mean a lasting overload.
const BURST_TIME: Duration = Duration::from_secs(1);
/// In a burst, a request with this much time left is always sent, so that one stalled response does
/// not fail all calls behind it.
const ENOUGH_TIME: Duration = Duration::from_secs(1);
/// How many of the last responses show a server's rate. That is half of the initial window, so the
/// first round trip of a burst gives a measurement.
const RATE_SAMPLE: usize = 32;
/// A slow server that responds in batches looks like a fast one far away. So a fast start sends only
/// what the slow one would serve in this time, or in [`FAST_START_LATENCIES`] if that is longer.
const FAST_START_TIME: Duration = Duration::from_millis(500);
/// With this factor, the initial window grows beyond 1,000 requests in two round trips.
const FAST_START_LATENCIES: u32 = 5;
/// A fast start ends at this size, as releases wait behind a whole window if the server turns slow.
const MAX_FAST_START_SIZE: usize = 1024;
/// With a shorter round trip than this, a fast start saves too little time to be worth that risk.
const MIN_FAST_START_ROUND_TRIP: Duration = Duration::from_millis(5);
/// Slow start adds at most this many requests in a round trip. That bounds the excess in flight when
/// the window passes the server's limit.
const MAX_STEP: usize = 256;

/// The sizes of a window, in requests. Only the simulator changes them.
#[derive(Clone, Copy, Debug)]
pub(in crate::client) struct Sizes {
    /// A client with no more requests than this does not count them, which keeps a lone call cheap.
    pub(in crate::client) uncounted: usize,
    /// The size on the slowest server. It leaves each priority a reserve of two requests.
    pub(in crate::client) min: usize,
    /// The size while the server's speed is unknown. Even a slow server works it off within a short
    /// lease's time.
    pub(in crate::client) initial: usize,
    /// Bounds the requests that a sudden slowdown can find in flight.
    pub(in crate::client) max: usize,
}

impl Sizes {
    pub(in crate::client) const DEFAULT: Self =
        Self { uncounted: 4, min: 16, initial: 64, max: 2048 };
}

impl Default for Sizes {
    fn default() -> Self {
        Self::DEFAULT
    }
}

#[derive(Clone, Debug)]
pub(super) struct Window {
    pub(super) sizes: Sizes,
    size: usize,
    /// The size that the window would have without a fast start.
    slow_start_size: usize,
    size_expires: Moment,
    /// Whether the window has shrunk since the server was last idle. Its limit is then known.
    has_shrunk: bool,
    /// How long a response takes with few requests ahead of it.
    round_trip: Duration,
    /// How long the last response took.
    pub(super) latency: Duration,
    /// The times of the last [`RATE_SAMPLE`] responses that [`fast_start`](Self::fast_start) has seen,
    /// the oldest first.
    answered_at: VecDeque<Moment>,
}

impl Window {
    pub(super) fn new(sizes: Sizes) -> Self {
        Self {
            sizes,
            size: sizes.initial,
            slow_start_size: sizes.initial,
            size_expires: Moment::PAST,
            has_shrunk: false,
            round_trip: Duration::MAX,
            latency: Duration::ZERO,
            answered_at: [Moment::PAST; RATE_SAMPLE].into(),
        }
    }

    /// How much time a request must have left to be sent, after it has `waited` in the backlog. In a
    /// burst, that is about one round trip, so that an idle server gets every call. After a longer
    /// wait it is twice the latency, as a request that times out in flight also costs a cancel.
    pub(super) fn needed_time(&self, waited: Duration) -> Duration {
        if waited > BURST_TIME.max(self.latency * 3) {
            return self.latency * 2;
        }
        let queueing = self.latency.saturating_sub(self.target());
        // With 7/8, a request that has just about one round trip left still gets its chance. The
        // queueing counts twice, as it may grow before the response comes.
        (self.round_trip.min(self.latency) * 7 / 8 + queueing * 2).min(ENOUGH_TIME)
    }

    pub(super) fn size(&self, now: Moment) -> usize {
        if now < self.size_expires { self.size } else { self.sizes.initial }
    }

    /// The size without a fast start, but at least the initial one.
    pub(super) fn slow_start_size(&self, now: Moment) -> usize {
        self.slow_start_size.min(self.size(now)).max(self.sizes.initial)
    }

    /// About how long the server takes for this many requests: one latency for each window of them.
    pub(super) fn time_for(&self, count: usize, now: Moment) -> Duration {
        self.latency.saturating_mul(u32::try_from(count / self.size(now)).unwrap_or(u32::MAX))
    }

    fn has_shrunk(&self, now: Moment) -> bool {
        self.has_shrunk && now < self.size_expires
    }

    /// Undoes the shrinking, as the server has caught up.
    pub(super) fn note_idle(&mut self) {
        self.size = self.size.max(self.sizes.initial);
        self.has_shrunk = false;
    }

    /// Undoes the growth, as the server may have been replaced by a slower one.
    pub(super) fn reset_growth(&mut self) {
        self.size = self.size.min(self.sizes.initial);
    }

    /// Whether the latency of a request that is sent now, behind `ahead` others, counts as the round
    /// trip. That includes every request in the smallest window, so that the estimate can rise: a small
    /// window does not help against distance, or against the load of other clients.
    pub(super) fn measures_round_trip(&self, ahead: usize, now: Moment) -> bool {
        ahead == 0 || ahead < self.sizes.min && self.size(now) == self.sizes.min
    }

    /// Learns from a response. Since its request was sent, the server has `served` this many.
    pub(super) fn measure(
        &mut self,
        is_round_trip: bool,
        served: usize,
        latency: Duration,
        now: Moment,
    ) {
        let size = self.size(now);
        if is_round_trip || latency < self.round_trip {
            self.round_trip = latency;
        }
        self.latency = latency;

        let served_in = |time| scale(served, latency, time);
        // Shrinking begins at two round trips and growth ends at one and a half, so that the size
        // does not oscillate.
        let high = self.round_trip * 2 + HIGH_DELAY;
        let doubled = served_in(self.target()).min(served + served.min(MAX_STEP));
        self.slow_start_size = self.slow_start_size(now).max(doubled);
        let size = if latency > high {
            size.min(served_in(high))
        } else if served * 4 >= size {
            size.max(doubled)
        } else {
            // Less than a quarter of the window is in use, which confirms nothing about its size.
            return;
        };
        self.resize(size, now);
    }

    /// The latency up to which the window grows. Half a round trip of queueing keeps the server busy.
    fn target(&self) -> Duration {
        self.round_trip.saturating_mul(3) / 2 + LOW_DELAY
    }

    /// Jumps towards the `wanted` size, as far as the rate of the last responses allows. Call it after
    /// [`measure`](Self::measure), with the `cost` of that response.
    pub(super) fn fast_start(&mut self, cost: usize, served: usize, wanted: usize, now: Moment) {
        let count = cost.clamp(1, RATE_SAMPLE);
        let time = now.since(self.answered_at[count - 1]);
        self.answered_at.drain(..count);
        self.answered_at.resize(RATE_SAMPLE, now);
        let safe =
            scale(served, self.latency, FAST_START_TIME.max(self.latency * FAST_START_LATENCIES));
        // The grants just served will need room for their releases.
        let wanted = (wanted + served).min(MAX_FAST_START_SIZE);
        let size = scale(cost.max(RATE_SAMPLE), time, self.target()).min(safe).min(wanted);
        let is_prompt = self.latency < self.target() && !self.has_shrunk(now);
        let is_distant = self.round_trip >= MIN_FAST_START_ROUND_TRIP;
        if size > self.size(now) && is_prompt && is_distant {
            self.resize(size, now);
        }
    }

    /// Learns from a request that has failed in flight after this `time`, in which the server has
    /// `served` this many. With short timeouts, no response may come that would shrink the window.
    pub(super) fn note_timeout(&mut self, served: usize, time: Duration, now: Moment) {
        // Within two round trips, the distance explains the timeout, and a smaller window would not help.
        if time / 2 > self.round_trip {
            // The next requests should need only half of the time in which this one has failed.
            self.resize(self.size(now).min(served / 2), now);
        }
    }

    fn resize(&mut self, size: usize, now: Moment) {
        self.has_shrunk = size < self.size(now) || self.has_shrunk(now);
        self.size = size.clamp(self.sizes.min, self.sizes.max);
        // The responses that can confirm the new size may take two round trips.
        self.size_expires = now + self.round_trip * 2 + SIZE_LIFETIME;
    }
}

/// How many requests a server answers in `time`, if it has answered `count` in `measured`.
pub(super) fn scale(count: usize, measured: Duration, time: Duration) -> usize {
    let scaled = count as u128 * time.as_nanos() / measured.as_nanos().max(1);
    usize::try_from(scaled).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Moment = Moment::from_nanos(1);

    /// Fills the window `rounds` times, and returns its size. The server takes `rate` requests a
    /// second.
    fn size_after(window: &mut Window, rounds: u32, round_trip_ms: u64, rate: u64) -> usize {
        for _ in 0..rounds {
            for ahead in 0..window.size(START) {
                let micros = round_trip_ms * 1000 + (ahead as u64 + 1) * 1_000_000 / rate;
                window.measure(ahead == 0, ahead + 1, Duration::from_micros(micros), START);
            }
        }
        window.size(START)
    }

    #[test]
    fn the_window_follows_the_servers_rate() {
        let mut window = Window::new(Sizes::default());
        assert_eq!(size_after(&mut window, 4, 5, 100_000), 768);
        assert_eq!(size_after(&mut window, 9, 5, 100_000), 2048);
        assert!((100..200).contains(&size_after(&mut window, 1, 5, 900)));
        assert!((16..50).contains(&size_after(&mut window, 9, 5, 50)));
    }

    #[test]
    fn a_server_that_has_become_distant_gets_a_large_window() {
        let mut window = Window::new(Sizes::default());
        size_after(&mut window, 1, 1, 100_000);
        assert_eq!(size_after(&mut window, 13, 500, 100_000), 2048);
    }

    #[test]
    fn a_timeout_shrinks_the_window_unless_the_distance_explains_it() {
        let mut window = Window::new(Sizes::default());
        let size = size_after(&mut window, 9, 20, 100_000);
        window.note_timeout(0, Duration::from_millis(10), START);
        assert_eq!(window.size(START), size);
        window.note_timeout(90, Duration::from_millis(100), START);
        assert_eq!(window.size(START), 45);
    }

    #[test]
    fn a_window_that_has_shrunk_has_a_fast_start_only_after_an_idle_time() {
        let mut window = Window::new(Sizes::default());
        size_after(&mut window, 1, 20, 100_000);
        window.note_timeout(100, Duration::from_secs(1), START);
        for size in [50, MAX_FAST_START_SIZE] {
            (0..=RATE_SAMPLE).for_each(|_| window.fast_start(1, 50, 5000, START));
            assert_eq!(window.size(START), size);
            window.note_idle();
        }
    }

    #[test]
    fn a_request_that_has_waited_long_needs_more_than_the_latency() {
        let ms = Duration::from_millis;
        let mut window = Window::new(Sizes::default());
        window.measure(true, 1, ms(800), START);
        window.measure(false, 120, ms(1200), START);
        assert!(window.needed_time(ms(1600)) < ms(800));
        assert!(window.needed_time(ms(3700)) > ms(1200));
    }

    #[test]
    fn single_requests_neither_grow_a_window_nor_keep_it_large() {
        let mut window = Window::new(Sizes::default());
        size_after(&mut window, 9, 1, 100_000);
        let at = |tenths: u64| START + Duration::from_millis(100 * tenths);
        (0..10).for_each(|time| window.measure(true, 1, Duration::from_millis(1), at(time)));
        assert_eq!(window.size(at(10)), 64);
    }
}
