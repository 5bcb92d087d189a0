//! Finds the renewals that wait behind a *burst*: many requests in flight on one connection. They
//! may overtake it on the spare connection (`client/servers/spare.rs`).

use super::{ConnectionState, Kind, Request};
use crate::base::clock::Moment;

/// The requests in flight are a burst if they are about more locks than this. It is the initial
/// window: what flow control sends to a server whose speed it does not know yet.
const BURST_THRESHOLD: usize = 64;

impl<T> Request<T> {
    fn may_use_spare(&self) -> bool {
        matches!(&self.kind, Kind::Script(call, _) if call.may_use_spare)
    }

    /// Whether the request may be repeated on the spare although it is sent. It then runs twice,
    /// and this copy runs late.
    fn may_be_repeated(&self) -> bool {
        matches!(&self.kind, Kind::Script(call, _) if call.may_use_spare && !call.overwrites_expiry)
    }

    /// About how many locks the request adds to a burst.
    fn locks(&self) -> usize {
        match &self.kind {
            // Renewals don't count, as they would delay each other on the spare, too.
            _ if self.may_use_spare() => 0,
            // A set has four keys for each of its locks.
            Kind::Script(call, _) => (call.key_count() / 4).max(1),
            _ => 1,
        }
    }
}

impl<T> ConnectionState<T> {
    /// How many of the oldest requests it takes to make a burst; `None` if there is none.
    fn burst_len(&self) -> Option<usize> {
        let mut locks = 0;
        // The search is bounded, as thousands of renewals may be outstanding.
        let last = self.outstanding.iter().take(4 * BURST_THRESHOLD).position(|request| {
            locks += request.locks();
            locks > BURST_THRESHOLD
        });
        last.map(|at| at + 1)
    }

    /// When the oldest outstanding request was sent, if these requests are a burst.
    pub(crate) fn burst_sent_at(&self) -> Option<Moment> {
        self.burst_len().and(self.outstanding.front()).map(|oldest| oldest.times.sent)
    }

    /// When the oldest renewal behind a burst was sent.
    pub(crate) fn oldest_renewal(&self) -> Option<Moment> {
        let mut behind = self.outstanding.range(self.burst_len()?..);
        behind.find(|request| request.may_be_repeated()).map(|renewal| renewal.times.sent)
    }

    /// Abandons the renewals behind a burst, and returns their receivers.
    pub(crate) fn abandon_renewals(&mut self) -> Vec<T> {
        let Some(len) = self.burst_len() else { return Vec::new() };
        let renewals =
            self.outstanding.range_mut(len..).filter(|request| request.may_be_repeated());
        let kinds = renewals.map(|request| std::mem::replace(&mut request.kind, Kind::Abandoned));
        kinds.filter_map(Kind::reply_receiver).collect()
    }
}
