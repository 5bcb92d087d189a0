//! Sends the requests of listings, a few at a time.
//!
//! A listing asks for more only when it gets a response. So however many locks it has, it builds no
//! backlog in which its own requests or those of other calls could time out. For the same reason,
//! it compares the names with its pattern in short time slices, between which the host runs.

use super::flow::Sizes;
use super::queries::Query;
use super::{Client, Outcome};
use crate::base::error::{Error, Result};
use crate::base::ids::CallId;
use crate::base::impossible::impossible;
use crate::decisions::listing::Listing;
use crate::protocol::{Request, Response};

/// How many response timeouts the search for names may last, as it takes many round trips.
const NAMES_TIMEOUTS: u32 = 10;
/// How many unanswered inspections all listings share: the initial window, so that they build no
/// backlog. Each listing may have at least one.
const MAX_INSPECTIONS: usize = Sizes::DEFAULT.initial;
/// As [`MAX_INSPECTIONS`], while the client has a backlog. It leaves half of the smallest window to
/// other calls.
const MAX_INSPECTIONS_WITH_BACKLOG: usize = Sizes::DEFAULT.min / 2;

impl Client {
    pub(super) fn begin_listing(&mut self, call: CallId, listing: Listing) -> Result<()> {
        let timeout = self.settings.response_timeout.saturating_mul(NAMES_TIMEOUTS);
        self.query(call, Query::for_listing(listing.request_names(), timeout))?;
        self.listings.insert(call, listing);
        Ok(())
    }

    /// Handles a response for a listing, which may have failed or been cancelled meanwhile.
    pub(super) fn continue_listing(&mut self, call: CallId, response: Result<Response>) {
        let Some(listing) = self.listings.get_mut(&call) else { return };
        match listing.handle_response(response) {
            Ok(()) => self.advance_listing(call),
            Err(error) => self.end_listing(call, Err(error)),
        }
    }

    /// Gives the next listing that is matching names a time slice.
    pub(super) fn continue_matching(&mut self) {
        if let Some(call) = self.matching.pop_front() {
            self.advance_listing(call);
        }
    }

    /// Ends the listings that are matching names. They have no request that a close would fail.
    pub(super) fn fail_matching(&mut self) {
        while let Some(call) = self.matching.pop_front() {
            self.end_listing(call, Err(Error::closed()));
        }
    }

    fn advance_listing(&mut self, call: CallId) {
        let Some(listing) = self.listings.get_mut(&call) else {
            return impossible!("a listing that has ended is still matching names");
        };
        if !listing.match_some(&self.settings.prefix) {
            self.matching.push_back(call);
            if self.is_closing() {
                self.fail_matching();
            }
        } else if let Some(locks) = listing.take_result() {
            self.end_listing(call, Ok(Outcome::Inspections(locks.into())));
        } else if let Err(error) = self.send_inspections(call) {
            self.end_listing(call, Err(error));
        }
    }

    fn end_listing(&mut self, call: CallId, outcome: Result<Outcome>) {
        self.listings.remove(&call);
        self.end_call(call, outcome);
    }

    fn send_inspections(&mut self, call: CallId) -> Result<()> {
        while let Some(request) = self.next_request_of_listing(call) {
            self.query(call, Query::for_listing(request, self.settings.response_timeout))?;
        }
        Ok(())
    }

    fn next_request_of_listing(&mut self, call: CallId) -> Option<Request> {
        let count = self.listings.len();
        let Some(listing) = self.listings.get_mut(&call) else {
            impossible!("a listing has ended while it sent its inspections");
            return None;
        };
        if self.settings.backend.inspects_in_bulk {
            return listing.next_batch();
        }
        let shared =
            if self.flow.has_backlog() { MAX_INSPECTIONS_WITH_BACKLOG } else { MAX_INSPECTIONS };
        listing.next_inspection((shared / count).max(1))
    }
}

#[cfg(test)]
mod tests;
