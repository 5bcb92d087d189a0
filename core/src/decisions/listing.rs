//! Decides which locks a listing inspects, and which it returns.
//!
//! A backend only knows the names that may be in use. A listing inspects the wanted ones in their
//! order, until it has found enough locks. No server sees the pattern, so nothing needs escaping.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::done_markers::MARKER_SUFFIX;
use crate::base::error::Result;
use crate::protocol::redis::errors::is_wrong_type_error;
use crate::protocol::{Inspection, Request, Response, why};

/// How many locks one [`Request::InspectAll`] names.
const BATCH_SIZE: usize = 64;

/// The names that a listing is about.
#[derive(Clone, Debug)]
pub(crate) enum Selection {
    /// Those that match. Done markers count only if the pattern ends as their names do.
    Pattern(Box<str>),
    /// All locks, and the markers of periodic jobs.
    #[cfg(not(target_family = "wasm"))]
    LocksAndJobs,
}

impl Selection {
    fn contains(&self, name: &str) -> bool {
        let is_lock = !name.ends_with(MARKER_SUFFIX);
        match self {
            Self::Pattern(pattern) => {
                (is_lock || pattern.ends_with(MARKER_SUFFIX)) && matches(pattern, name)
            }
            #[cfg(not(target_family = "wasm"))]
            Self::LocksAndJobs => is_lock || name.ends_with(super::periodic::MARKER_SUFFIX),
        }
    }
}

/// A listing in progress.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    selection: Selection,
    limit: usize,
    /// The names that are left to inspect. A heap saves sorting those beyond the limit.
    names: BinaryHeap<Reverse<Arc<str>>>,
    /// The locks in use, sorted by name.
    found: Vec<Inspection>,
    unanswered: usize,
}

impl Listing {
    /// Creates a listing that waits for the response to [`Request::Names`].
    pub(crate) fn new(selection: Selection, limit: usize) -> Self {
        Self { selection, limit, names: BinaryHeap::new(), found: Vec::new(), unanswered: 1 }
    }

    /// Handles the response to one of its requests. An error ends the listing, as a part of the
    /// locks would pass for all.
    pub(crate) fn handle_response(
        &mut self,
        response: Result<Response>,
        prefix: &str,
    ) -> Result<()> {
        self.unanswered -= 1;
        match response {
            Ok(Response::Names(names)) => {
                let own = names.iter().filter_map(|name| name.strip_prefix(prefix));
                let wanted = own.filter(|name| !name.is_empty() && self.selection.contains(name));
                self.names = wanted.map(|name| Reverse(name.into())).collect();
            }
            Ok(Response::Inspection(lock)) => self.keep_if_used(lock),
            Ok(Response::Inspections(locks)) => {
                for lock in locks {
                    self.keep_if_used(lock);
                }
            }
            // The key was a lock until recently, but holds other data now.
            Err(error) if is_wrong_type_error(&error) => {}
            response => return Err(why(response)),
        }
        Ok(())
    }

    fn keep_if_used(&mut self, lock: Inspection) {
        if !lock.holders.is_empty() || lock.waiters > 0 {
            let place = self.found.partition_point(|other| other.name < lock.name);
            self.found.insert(place, lock);
        }
    }

    /// Returns the next request, unless `most` are unanswered.
    pub(crate) fn next_inspection(&mut self, most: usize) -> Option<Request> {
        let name = (self.unanswered < most).then(|| self.next_name())??;
        self.unanswered += 1;
        Some(Request::Inspect { name })
    }

    /// Returns the next request for a backend that inspects in bulk, unless one is unanswered.
    pub(crate) fn next_batch(&mut self) -> Option<Request> {
        let mut names = vec![(self.unanswered == 0).then(|| self.next_name())??];
        names.extend(std::iter::from_fn(|| self.next_name()).take(BATCH_SIZE - 1));
        self.unanswered += 1;
        Some(Request::InspectAll { names })
    }

    fn next_name(&mut self) -> Option<Arc<str>> {
        let name = self.needs_more().then(|| self.names.pop())??;
        // A backend may report a name several times.
        while self.names.peek() == Some(&name) {
            self.names.pop();
        }
        Some(name.0)
    }

    fn needs_more(&self) -> bool {
        self.found.len() < self.limit && !self.names.is_empty()
    }

    /// Takes the result if it is complete. An unanswered request may be for one of the first names.
    pub(crate) fn take_result(&mut self) -> Option<Vec<Inspection>> {
        self.found.truncate(self.limit);
        (self.unanswered == 0 && !self.needs_more()).then(|| std::mem::take(&mut self.found))
    }
}

/// Whether a name matches a pattern with the wildcards `*` and `?`.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (mut pattern, mut name) = (pattern.chars(), name.chars());
    // For backtracking: the pattern after the last `*`, and the name after the text that it
    // matched.
    let mut star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            star = Some((pattern.clone(), name.clone()));
            continue;
        }
        match (wanted, name.next(), &mut star) {
            (None, None, _) => return true,
            (Some(wanted), Some(letter), _) if wanted == '?' || wanted == letter => {}
            (_, Some(_), Some((behind, rest))) => {
                rest.next();
                (pattern, name) = (behind.clone(), rest.clone());
            }
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_names(pattern: &str, limit: usize, names: &[&str]) -> Listing {
        let mut listing = Listing::new(Selection::Pattern(pattern.into()), limit);
        let names = names.iter().map(ToString::to_string).collect();
        listing.handle_response(Ok(Response::Names(names)), "p*").unwrap();
        listing
    }

    fn take_requests(listing: &mut Listing, most: usize) -> Vec<String> {
        let requests = std::iter::from_fn(|| listing.next_inspection(most));
        requests.map(|request| request.lock().unwrap().to_owned()).collect()
    }

    #[test]
    fn each_wanted_name_is_inspected_once() {
        let names = ["p*b", "p*a:done", "pqc", "p*", "p*a", "p*b"];
        assert_eq!(take_requests(&mut with_names("*", 9, &names), 9), ["a", "b"]);
        assert_eq!(take_requests(&mut with_names("*:done", 9, &names), 9), ["a:done"]);
    }

    #[test]
    fn the_limit_keeps_the_first_locks_in_use_whatever_the_order_of_responses() {
        let mut listing = with_names("*", 1, &["p*d", "p*c", "p*b", "p*a"]);
        assert_eq!(take_requests(&mut listing, 3), ["a", "b", "c"]);
        for (name, waiters) in [("c", 1), ("a", 0), ("b", 1)] {
            assert_eq!(listing.take_result(), None);
            let lock = Inspection::new(name.into(), Vec::new(), waiters);
            listing.handle_response(Ok(Response::Inspection(lock)), "p*").unwrap();
            assert!(listing.next_inspection(3).is_none());
        }
        assert_eq!(listing.take_result().unwrap(), [Inspection::new("b".into(), Vec::new(), 1)]);
    }

    #[test]
    fn patterns_support_shell_wildcards() {
        for (pattern, name) in [
            ("*", ""),
            ("order-*", "order-17"),
            ("*-1?-*", "a-b-17-c"),
            ("a*a", "aba"),
            ("a*a", "abaa"),
            ("a", "a"),
            ("?", "ü"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in
            [("", "a"), ("order-*", "orders"), ("a*b", "abc"), ("?", "ab"), ("a", "")]
        {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
