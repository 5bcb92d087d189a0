//! Sizes the window of one server: how many requests may be in flight to it.
//!
//! A request that is in flight can't be overtaken or dropped any more. So the window holds only
//! what the server answers in about a round trip plus [`LOW_DELAY`].

use std::time::Duration;

use crate::base::clock::Moment;

/// A window grows while requests queue at the server for less than this.
const LOW_DELAY: Duration = Duration::from_millis(25);
/// A window shrinks if they queue for longer than this. The gap absorbs late reads by a busy host.
const HIGH_DELAY: Duration = Duration::from_millis(150);
/// A size that no response has confirmed for this long is forgotten.
const SIZE_LIFETIME: Duration = Duration::from_millis(500);

/// The sizes of a window, in requests. Only the simulator changes them.
#[derive(Clone, Copy, Debug)]
pub(in crate::client) struct Sizes {
    /// A client with no more requests than this does not count them, which keeps a lone call cheap.
    pub(in crate::client) uncounted: usize,
    pub(in crate::client) min: usize,
    pub(in crate::client) initial: usize,
    pub(in crate::client) max: usize,
}

impl Default for Sizes {
    fn default() -> Self {
        Self { uncounted: 4, min: 16, initial: 64, max: 2048 }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Window {
    pub(super) sizes: Sizes,
    size: usize,
    size_expires: Moment,
    /// How long a response takes with few requests ahead of it.
    round_trip: Duration,
    /// How long the last response took.
    pub(super) latency: Duration,
}

impl Window {
    pub(super) fn new(sizes: Sizes) -> Self {
        let (round_trip, latency) = (Duration::MAX, Duration::ZERO);
        Self { sizes, size: sizes.initial, size_expires: Moment::PAST, round_trip, latency }
    }

    pub(super) fn size(&self, now: Moment) -> usize {
        if now < self.size_expires { self.size } else { self.sizes.initial }
    }

    /// Undoes the growth, as the server may have been replaced by a slower one.
    pub(super) fn distrust(&mut self) {
        self.size = self.size.min(self.sizes.initial);
    }

    /// Whether the response to a request that is sent now, behind `ahead` others, shows the round trip.
    /// That must be able to rise: a small window does not help against distance, or against the load
    /// of other clients.
    pub(super) fn is_unhindered(&self, ahead: usize, now: Moment) -> bool {
        ahead == 0 || ahead < self.sizes.min && self.size(now) == self.sizes.min
    }

    /// Learns from a response. Since its request was sent, the server has `served` this many.
    pub(super) fn measure(
        &mut self,
        is_unhindered: bool,
        served: usize,
        latency: Duration,
        now: Moment,
    ) {
        let size = self.size(now);
        if is_unhindered || latency < self.round_trip {
            self.round_trip = latency;
        }
        self.latency = latency;
        let served_in = |time| scale(served, latency, time);
        let high = self.round_trip * 2 + HIGH_DELAY;
        let size = if latency > high {
            size.min(served_in(high))
        } else if served * 4 >= size {
            size.max(served_in(self.round_trip * 3 / 2 + LOW_DELAY).min(served * 2))
        } else {
            return;
        };
        self.resize(size, now);
    }

    /// Learns from a request that has failed in flight after this `time`, in which the server has
    /// `served` this many. With short timeouts, no response may come that would shrink the window.
    pub(super) fn note_timeout(&mut self, served: usize, time: Duration, now: Moment) {
        if time / 2 > self.round_trip {
            self.resize(self.size(now).min(served / 2), now);
        }
    }

    fn resize(&mut self, size: usize, now: Moment) {
        self.size = size.clamp(self.sizes.min, self.sizes.max);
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
        assert_eq!(size_after(&mut window, 4, 5, 100_000), 1024);
        assert_eq!(size_after(&mut window, 9, 5, 100_000), 2048);
        assert!((100..200).contains(&size_after(&mut window, 1, 5, 900)));
        assert!((16..50).contains(&size_after(&mut window, 9, 5, 50)));
    }

    #[test]
    fn a_server_that_has_become_distant_gets_a_large_window() {
        let mut window = Window::new(Sizes::default());
        size_after(&mut window, 1, 1, 100_000);
        assert_eq!(size_after(&mut window, 8, 500, 100_000), 2048);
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
    fn single_requests_neither_grow_a_window_nor_keep_it_large() {
        let mut window = Window::new(Sizes::default());
        size_after(&mut window, 9, 1, 100_000);
        let at = |tenths: u64| START + Duration::from_millis(100 * tenths);
        (0..10).for_each(|time| window.measure(true, 1, Duration::from_millis(1), at(time)));
        assert_eq!(window.size(at(10)), 64);
    }
}
