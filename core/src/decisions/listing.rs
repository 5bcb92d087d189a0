//! Decides which locks a listing inspects, and which it returns.
//!
//! A backend only knows the names that may be in use. A listing inspects the wanted ones in their
//! order, until it has found enough locks. A backend may use the pattern to leave names out, but
//! only the comparison here decides.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

use super::done_markers::MARKER_SUFFIX;
use crate::base::error::{Error, Result};
use crate::protocol::redis::errors::is_wrong_type_error;
use crate::protocol::{Inspection, NameFilter, Request, Response, why};

/// How many locks one [`Request::InspectAll`] names.
const BATCH_SIZE: usize = 64;
/// The longest pattern. It is far beyond a pattern with a `*` around each letter of the longest name.
const MAX_PATTERN_BYTES: usize = 4096;
/// How many letters one time slice of matching may compare at worst, which takes about a millisecond.
const COMPARISONS_PER_SLICE: usize = 500_000;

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
    pub(crate) fn check(&self) -> Result<()> {
        match self.pattern_bytes() {
            0..=MAX_PATTERN_BYTES => Ok(()),
            bytes => Err(Error::invalid(
                format!("the pattern has {bytes} bytes, but the limit is {MAX_PATTERN_BYTES}"),
                "give a shorter pattern; one * stands for any text",
            )),
        }
    }

    fn pattern_bytes(&self) -> usize {
        match self {
            Self::Pattern(pattern) => pattern.len(),
            #[cfg(not(target_family = "wasm"))]
            Self::LocksAndJobs => 0,
        }
    }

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
    /// The backend's names, with their prefixes, that are not yet compared with the selection.
    unmatched: Vec<String>,
    /// The names that are left to inspect. A heap saves sorting those beyond the limit.
    names: BinaryHeap<Reverse<Arc<str>>>,
    /// The locks in use, sorted by name.
    found: Vec<Inspection>,
    unanswered: usize,
}

impl Listing {
    /// Creates a listing that waits for the response to [`Request::Names`].
    pub(crate) fn new(selection: Selection, limit: usize) -> Self {
        Self {
            selection,
            limit,
            unmatched: Vec::new(),
            names: BinaryHeap::new(),
            found: Vec::new(),
            unanswered: 1,
        }
    }

    /// Returns the listing's first request.
    pub(crate) fn request_names(&self) -> Request {
        Request::Names(match &self.selection {
            Selection::Pattern(pattern) => Arc::new(NameFilter {
                pattern: pattern.clone(),
                skipped_suffix: (!pattern.ends_with(MARKER_SUFFIX)).then_some(MARKER_SUFFIX),
            }),
            #[cfg(not(target_family = "wasm"))]
            Selection::LocksAndJobs => NameFilter::all(),
        })
    }

    /// Handles the response to one of its requests. An error ends the listing, as a part of the
    /// locks would pass for all.
    pub(crate) fn handle_response(&mut self, response: Result<Response>) -> Result<()> {
        self.unanswered -= 1;
        match response {
            Ok(Response::Names(names)) => self.unmatched = names,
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

    /// Compares some of the names with the selection, and returns whether that is finished. Only then
    /// can the listing go on. All names at once could take so long that leases expire.
    pub(crate) fn match_some(&mut self, prefix: &str) -> bool {
        let pattern_bytes = self.selection.pattern_bytes();
        let mut comparisons = 0;
        while comparisons < COMPARISONS_PER_SLICE
            && let Some(name) = self.unmatched.pop()
        {
            comparisons += pattern_bytes + name.len() * (1 + pattern_bytes.min(name.len()));
            let own = name.strip_prefix(prefix);
            let wanted = own.filter(|name| !name.is_empty() && self.selection.contains(name));
            self.names.extend(wanted.map(|name| Reverse(name.into())));
        }
        self.unmatched.is_empty()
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
    let mut parts = pattern.split('*');
    let Some(rest) = strip_part(name, parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    // The earliest place of each part leaves the most room for the others, so none is tried again.
    let rest = parts.filter(|part| !part.is_empty()).try_fold(rest, skip_past_part);
    rest.is_some_and(|rest| {
        let mut letters = rest.chars();
        last.chars().rev().all(|wanted| is_match(wanted, letters.next_back()))
    })
}

/// Returns the text behind the first match of a part of a pattern, which has no `*`.
fn skip_past_part<'a>(text: &'a str, part: &str) -> Option<&'a str> {
    if part.contains('?') {
        text.char_indices().find_map(|(start, _)| strip_part(&text[start..], part))
    } else {
        text.split_once(part).map(|(_, rest)| rest)
    }
}

/// Returns the rest of a text that begins with a match of this part.
fn strip_part<'a>(text: &'a str, part: &str) -> Option<&'a str> {
    let mut letters = text.chars();
    part.chars().all(|wanted| is_match(wanted, letters.next())).then_some(letters.as_str())
}

fn is_match(wanted: char, letter: Option<char>) -> bool {
    #[cfg(test)]
    crate::base::test_cost::count_steps(1);
    letter.is_some_and(|letter| wanted == '?' || wanted == letter)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::test_cost::assert_linear;

    fn with_names(pattern: &str, limit: usize, names: &[&str]) -> Listing {
        let mut listing = Listing::new(Selection::Pattern(pattern.into()), limit);
        let names = names.iter().map(ToString::to_string).collect();
        listing.handle_response(Ok(Response::Names(names))).unwrap();
        assert!(listing.match_some("p*"));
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
            listing.handle_response(Ok(Response::Inspection(lock))).unwrap();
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

    /// Returns all texts of up to `length` of these letters.
    fn texts(letters: &str, length: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        if length > 0 {
            for rest in texts(letters, length - 1) {
                all.extend(letters.chars().map(|letter| format!("{letter}{rest}")));
            }
        }
        all
    }

    fn matches_by_definition(pattern: &[char], name: &[char]) -> bool {
        match (pattern, name) {
            (['*', pattern @ ..], _) => {
                (0..=name.len()).any(|start| matches_by_definition(pattern, &name[start..]))
            }
            ([wanted, pattern @ ..], [letter, name @ ..]) => {
                ['?', *letter].contains(wanted) && matches_by_definition(pattern, name)
            }
            _ => pattern.is_empty() && name.is_empty(),
        }
    }

    #[test]
    fn short_patterns_match_as_defined() {
        let letters = |text: &str| text.chars().collect::<Vec<_>>();
        let names = texts("aü", 4);
        for pattern in texts("aü?*", 5) {
            for name in &names {
                let expected = matches_by_definition(&letters(&pattern), &letters(name));
                assert_eq!(matches(&pattern, name), expected, "{pattern} {name}");
            }
        }
    }

    #[test]
    fn a_pattern_that_almost_matches_everywhere_takes_linear_time() {
        for (repeated, end) in [("a", "b"), ("a", "b*"), ("?", "b"), ("*", "b"), ("a*", "b")] {
            assert_linear(|length| {
                let pattern = format!("*{}{end}", repeated.repeat(length as usize / 2));
                assert!(!matches(&pattern, &"a".repeat(length as usize)));
            });
        }
    }
}
