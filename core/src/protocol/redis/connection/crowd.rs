//! Finds the calls that wait behind a crowd of requests, and may pass it.

use super::{ConnectionState, Kind, Request};
use crate::base::clock::Moment;

/// A crowd asks for more locks than flow control sends to a server that it knows nothing about.
const CROWD: usize = 64;

impl<T> Request<T> {
    fn may_pass(&self) -> bool {
        matches!(&self.kind, Kind::Script(call, _) if call.may_pass)
    }

    /// Whether the request may pass although it is sent. It then runs twice, the second time late.
    fn may_be_repeated(&self) -> bool {
        matches!(&self.kind, Kind::Script(call, _) if call.may_pass && !call.overwrites_expiry)
    }

    /// About how many locks the request adds to a crowd.
    fn locks(&self) -> usize {
        match &self.kind {
            // Renewals would follow each other to any connection.
            _ if self.may_pass() => 0,
            // A set has four keys for each of its locks.
            Kind::Script(call, _) => (call.key_count() / 4).max(1),
            _ => 1,
        }
    }
}

impl<T> ConnectionState<T> {
    /// How many of the oldest requests it takes to make a crowd; `None` if there is none.
    fn crowd_len(&self) -> Option<usize> {
        let mut locks = 0;
        // The search is bounded, as thousands of renewals may be outstanding.
        let last = self.outstanding.iter().take(4 * CROWD).position(|request| {
            locks += request.locks();
            locks > CROWD
        });
        last.map(|at| at + 1)
    }

    /// When the oldest outstanding request was sent, if these requests are a crowd.
    pub(crate) fn crowded_since(&self) -> Option<Moment> {
        self.crowd_len().and(self.outstanding.front()).map(|oldest| oldest.times.sent)
    }

    /// When the oldest renewal behind a crowd was sent.
    pub(crate) fn oldest_renewal(&self) -> Option<Moment> {
        let mut behind = self.outstanding.range(self.crowd_len()?..);
        behind.find(|request| request.may_be_repeated()).map(|renewal| renewal.times.sent)
    }

    /// Abandons the renewals behind a crowd, and returns their receivers.
    pub(crate) fn abandon_renewals(&mut self) -> Vec<T> {
        let Some(len) = self.crowd_len() else { return Vec::new() };
        let renewals = self.outstanding.range_mut(len..).filter(|of| of.may_be_repeated());
        let kinds = renewals.map(|request| std::mem::replace(&mut request.kind, Kind::Abandoned));
        kinds.filter_map(Kind::reply_receiver).collect()
    }
}
