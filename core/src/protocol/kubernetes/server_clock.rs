//! Estimates the API server's time from the `Date` headers of its responses.

use std::time::Duration;

use crate::base::clock::Moment;

const SECOND: Duration = Duration::from_secs(1);

/// A lower bound for the server's time since 1970.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServerClock(Option<(Duration, Moment)>);

impl ServerClock {
    /// Returns the bound, which allows for a local clock that is 2 % fast; zero before the first
    /// response.
    pub(super) fn at(self, now: Moment) -> Duration {
        self.0.map_or(Duration::ZERO, |(time, at)| time + now.since(at) / 50 * 49)
    }

    /// Notes the `Date` of the response to a request that was sent at `sent`.
    pub(super) fn note(&mut self, date: Duration, sent: Moment, now: Moment) {
        // `Date` is rounded down, so an earlier response may give a better bound. That bound is
        // dropped if this response contradicts it: the clock was set back, or is another server's.
        let is_contradicted = self.at(now) >= date + SECOND + now.since(sent).min(SECOND);
        if is_contradicted || self.at(now) < date {
            self.0 = Some((date, now));
        }
    }
}
