//! Keeps the calls of one event loop on one lock in the order in which the program made them, even if
//! it awaits none of them.
//!
//! Each such call has a *turn*: its place behind the previous call on each of its locks. A connection
//! keeps the order of its requests. So a call's first request is sent at once if the previous call is
//! on the same connection, and needs no further request. Otherwise it waits for the end of that call.
//!
//! A call on a set may take several requests. Each part of a release or an extension has a turn on its
//! own locks, and a drop-in's acquire has one turn on all of its locks. That turn can last long enough
//! for a lease to expire. So a holder's calls pass it, and the acquires that wait for it: those are on
//! a [`Track`] of their own.
//!
//! A call loses its turn when it is retried or cancelled, except a drop-in's release or extension of a
//! set. An attempt in a backlog has no turn, as a later release must not wait for the whole backlog.
//! There, `backlog.rs` keeps the order.

#[cfg(feature = "model")]
mod invariants;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::Order;
use crate::base::clock::Moment;
use crate::base::ids::CallId;
use crate::base::impossible::impossible;
use crate::base::numbered::Numbered;
use crate::base::unhashed::Unhashed;
use crate::client::Lock;
use crate::client::requests::Requests;
use crate::client::send::{Outgoing, Path, Route, Sender};
use crate::protocol::{ConnectionId, Request, RequestId};

/// The turns of the calls that later ones could overtake. A turn has the id of its first request.
#[derive(Debug, Default)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
pub(in crate::client) struct Turns {
    all: Numbered<RequestId, Turn>,
    /// Maps a call's second or later request to the turn that it has taken over.
    follow_ups: Numbered<RequestId, RequestId>,
    /// The turns of each call that releases or extends a set by its owner tokens. They last until the
    /// call ends, as the failure of one part makes the call undo the others.
    by_token_set: Numbered<CallId, Vec<RequestId>>,
    /// The latest turn on each lock, for each route and track. Callers with the same route share their
    /// turns.
    latest: Unhashed<FxHashMap<Line, RequestId>>,
    /// The deadlines of the requests that wait for their turn.
    deadlines: BTreeSet<(Moment, RequestId)>,
    /// The turns that may have come, as one ahead of them has changed.
    to_check: VecDeque<RequestId>,
}

/// Identifies the turns that follow each other on one lock.
type Line = (Route, Track, Arc<str>);

/// The place of a call among those on its locks.
#[derive(Debug)]
#[cfg_attr(feature = "model", derive(Clone, PartialEq, Eq, Hash))]
struct Turn {
    /// The call's first request.
    request: Request,
    extent: Extent,
    route: Route,
    track: Track,
    stage: Stage,
    /// Whether the window was full when the request could have followed an earlier one on a lane. It
    /// then joins the backlog after that one's response. Later calls follow it into the backlog.
    /// There a release or an extension can pass many attempts, whereas turns are strictly in order.
    needs_backlog: bool,
    /// The previous turns on its locks, until the request is sent.
    ahead: Vec<RequestId>,
    /// The turns that have waited for this one.
    behind: Vec<RequestId>,
}

/// Which later calls wait for a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Track {
    /// All later calls on its locks.
    Common,
    /// Only acquires. The turn is that of an acquire of several requests, or of one behind such a turn.
    Acquires,
}

impl Track {
    /// The tracks on which the call with this first request waits for earlier ones.
    fn ahead_of(request: &Request) -> &'static [Self] {
        if matches!(request, Request::Attempt { .. }) {
            &[Self::Common, Self::Acquires]
        } else {
            &[Self::Common]
        }
    }
}

/// How much of its call a first request is.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(in crate::client) enum Extent {
    /// All that the call does with the request's locks, unless the request only looks them up.
    Whole,
    /// One part of an extension. If another part fails, a further request undoes this one.
    Undoable,
    /// The first attempt of an acquire that needs several attempts for this set.
    FirstOf(Arc<Lock>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// The request waits for its turn.
    Unsent { sender: Sender, deadline: Moment },
    /// The call has ended unsent. Its turn stays, so that the next call still waits for the previous.
    Dropped,
    /// The call's only request is on a connection, where others may follow it.
    Sent,
    /// The call is in a backlog or takes several requests, so later ones wait for its end.
    Blocking,
}

/// A request that may be sent, provided that it takes the connection of the requests `ahead`.
pub(in crate::client) struct Ready {
    pub(in crate::client) outgoing: Outgoing,
    pub(in crate::client) route: Route,
    pub(in crate::client) ahead: Ahead,
    /// See [`Turn::needs_backlog`].
    pub(in crate::client) needs_backlog: bool,
}

/// Where the requests of the previous calls are in flight.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::client) enum Ahead {
    Nothing,
    OnShared,
    OnLane(ConnectionId),
}

/// The locks of the turn that begins with this request.
fn locks_of<'a>(request: &'a Request, extent: &'a Extent) -> impl Iterator<Item = &'a Arc<str>> {
    let set = if let Extent::FirstOf(set) = extent { Some(set) } else { None };
    let own = set.is_none().then(|| request.lock_name().into_iter().chain(request.further_locks()));
    own.into_iter().flatten().chain(set.into_iter().flat_map(|set| set.names()))
}

/// Whether a drop-in's call begins with this request to look its lock up, and acts by a second one.
fn is_lookup(request: &Request) -> bool {
    matches!(request, Request::Inspect { .. } | Request::InspectOwn { .. })
        || request.expiries().first().is_some_and(|first| first.reads_limit())
}

impl Order {
    /// Gives a turn to a call whose first request was sent at once, if a later call could overtake it.
    pub(in crate::client) fn note_sent_at_once(
        &mut self,
        id: RequestId,
        request: Request,
        extent: Extent,
        route: Route,
        path: Path,
    ) {
        if let Some(stage) = self.stage_on(path, &request, &extent) {
            self.turns.push(id, request, extent, route, stage);
        }
    }

    /// Notes that a [`Ready`] request was sent, so that the calls behind it may follow.
    pub(in crate::client) fn note_sent_in_turn(
        &mut self,
        id: RequestId,
        deadline: Moment,
        path: Path,
    ) {
        self.turns.deadlines.remove(&(deadline, id));
        let turn = self.turns.all.get(&id);
        let stage = turn.and_then(|turn| self.stage_on(path, &turn.request, &turn.extent));
        match (stage, self.turns.all.get_mut(&id)) {
            (Some(stage), Some(turn)) => {
                turn.stage = stage;
                turn.ahead.clear();
                self.turns.to_check.extend(&turn.behind);
            }
            _ => self.turns.remove(id),
        }
    }

    /// The stage of a request that has taken this path; `None` if it needs no turn.
    fn stage_on(&self, path: Path, request: &Request, extent: &Extent) -> Option<Stage> {
        let is_whole = matches!(extent, Extent::Whole) && !is_lookup(request);
        match path {
            Path::Answered => None,
            // The loop's later calls usually take the same lane. Only a drop-in pays for a turn to
            // cover the other cases.
            Path::Lane if !self.serves_drop_in => None,
            Path::Backlog if matches!(request, Request::Attempt { .. }) => None,
            Path::Lane | Path::Shared if is_whole => Some(Stage::Sent),
            // The file store runs each request as a task of its own, in any order.
            Path::Lane | Path::Shared | Path::Backlog | Path::File => Some(Stage::Blocking),
        }
    }
}

/// Waiting for a turn.
impl Turns {
    pub(in crate::client) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.by_token_set.is_empty()
    }

    /// Whether any request waits for its turn.
    pub(in crate::client) fn has_unsent(&self) -> bool {
        !self.deadlines.is_empty()
    }

    /// When to call [`poll_overdue`](Self::poll_overdue).
    pub(in crate::client) fn next_deadline(&self) -> Moment {
        self.deadlines.first().map_or(Moment::NEVER, |(deadline, _)| *deadline)
    }

    /// Whether this request has to wait for the turn of an earlier call on its route.
    pub(in crate::client) fn has_earlier_call(
        &self,
        request: &Request,
        extent: &Extent,
        route: Route,
    ) -> bool {
        !self.is_empty() && self.previous_turns(request, extent, route).next().is_some()
    }

    /// The latest turns on a request's locks that it has to wait for. A turn can occur repeatedly.
    fn previous_turns<'a>(
        &'a self,
        request: &'a Request,
        extent: &'a Extent,
        route: Route,
    ) -> impl Iterator<Item = (Track, RequestId)> {
        locks_of(request, extent).flat_map(move |lock| {
            Track::ahead_of(request).iter().filter_map(move |&track| {
                Some((track, *self.latest.get(&(route, track, lock.clone()))?))
            })
        })
    }

    /// Keeps a call's first request until its turn is [`ready`](Self::ready).
    pub(in crate::client) fn wait(&mut self, outgoing: Outgoing, extent: Extent, route: Route) {
        let Outgoing { id, request, deadline, sender } = outgoing;
        self.push(id, request, extent, route, Stage::Unsent { sender, deadline });
        self.deadlines.insert((deadline, id));
    }

    /// Adds a turn behind the latest ones on its locks.
    fn push(
        &mut self,
        id: RequestId,
        request: Request,
        extent: Extent,
        route: Route,
        stage: Stage,
    ) {
        let previous: Vec<_> = self.previous_turns(&request, &extent, route).collect();
        let is_slow = matches!(extent, Extent::FirstOf(_))
            || previous.iter().any(|&(track, _)| track == Track::Acquires);
        let track = if is_slow { Track::Acquires } else { Track::Common };
        let mut ahead = Vec::new();
        for (_, previous) in previous {
            // Several locks of a set can have the same previous turn, which is linked only once.
            if let Some(turn) = self.all.get_mut(&previous)
                && turn.behind.last() != Some(&id)
            {
                turn.behind.push(id);
                ahead.push(previous);
            }
        }
        for lock in locks_of(&request, &extent) {
            self.latest.insert((route, track, lock.clone()), id);
        }
        let (needs_backlog, behind) = (false, Vec::new());
        let turn = Turn { request, extent, route, track, stage, needs_backlog, ahead, behind };
        self.all.insert(id, turn);
    }

    /// Returns a turn that may have become [`ready`](Self::ready).
    pub(in crate::client) fn poll_changed(&mut self) -> Option<RequestId> {
        self.to_check.pop_front()
    }

    /// Returns a turn's unsent request if all calls ahead have ended, or are on one connection.
    /// A dropped turn ends here once no call is ahead of it.
    pub(in crate::client) fn ready(
        &mut self,
        id: RequestId,
        requests: &Requests,
        now: Moment,
    ) -> Option<Ready> {
        // The turn may have ended since it was queued for this check.
        let turn = self.all.get(&id)?;
        let stage_of = |id: &RequestId| self.all.get(id).map(|turn| (*id, turn.stage));
        let mut earlier = turn.ahead.iter().filter_map(stage_of);
        let (sender, deadline) = match turn.stage {
            Stage::Unsent { sender, deadline } if now < deadline => (sender, deadline),
            Stage::Dropped if earlier.next().is_none() => {
                self.remove(id);
                return None;
            }
            // The request was sent already, or `poll_overdue` is about to return it.
            _ => return None,
        };
        let mut ahead = Ahead::Nothing;
        for (earlier, stage) in earlier {
            let place = requests.lane_of(earlier).map_or(Ahead::OnShared, Ahead::OnLane);
            if stage != Stage::Sent || (ahead != Ahead::Nothing && ahead != place) {
                return None;
            }
            ahead = place;
        }
        let outgoing = Outgoing { id, request: turn.request.clone(), deadline, sender };
        Some(Ready { outgoing, route: turn.route, ahead, needs_backlog: turn.needs_backlog })
    }

    /// Returns the releases that wait for their turn, the oldest first.
    pub(in crate::client) fn unsent_releases(&self) -> Vec<Outgoing> {
        let release = |(&id, turn): (&RequestId, &Turn)| match turn.stage {
            Stage::Unsent { sender, deadline } if turn.request.is_release() => {
                Some(Outgoing { id, request: turn.request.clone(), deadline, sender })
            }
            _ => None,
        };
        self.all.iter().filter_map(release).collect()
    }

    /// Notes that a [`Ready`] request has found no room behind the requests on a lane.
    pub(in crate::client) fn note_window_full(&mut self, id: RequestId) {
        let Some(turn) = self.all.get_mut(&id) else {
            return impossible!("a ready request has no turn");
        };
        turn.needs_backlog = true;
    }

    /// Returns a request whose turn has not come by its deadline, and that must fail.
    pub(in crate::client) fn poll_overdue(&mut self, now: Moment) -> Option<(RequestId, &Request)> {
        while let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= now
        {
            self.deadlines.pop_first();
            match self.all.get(&id) {
                Some(turn) => return Some((id, &turn.request)),
                None => impossible!("a deadline has outlived its turn"),
            }
        }
        None
    }
}

/// Calls of several requests, and the end of a turn.
impl Turns {
    /// Whether a request has taken over the turn of its call's previous request.
    pub(in crate::client) fn is_follow_up(&self, id: RequestId) -> bool {
        self.follow_ups.contains_key(&id)
    }

    /// Whether a request has the turn of an acquire that takes several attempts.
    pub(in crate::client) fn covers_set(&self, id: RequestId) -> bool {
        let turn = self.all.get(self.follow_ups.get(&id).unwrap_or(&id));
        turn.is_some_and(|turn| matches!(turn.extent, Extent::FirstOf(_)))
    }

    /// Transfers a request's turn, if it has one, to the next request of its call.
    pub(in crate::client) fn transfer(&mut self, id: RequestId, next: RequestId) {
        let id = self.follow_ups.remove(&id).unwrap_or(id);
        if let Some(turn) = self.all.get_mut(&id) {
            turn.stage = Stage::Blocking;
            self.follow_ups.insert(next, id);
        }
    }

    /// Notes that a request is one part of a call on a set by its owner tokens.
    pub(in crate::client) fn add_part(&mut self, id: RequestId, call: CallId) {
        match self.by_token_set.get_mut(&call) {
            Some(parts) => parts.push(id),
            None => self.by_token_set.insert(call, vec![id]),
        }
    }

    /// Whether this is a call on a set by its owner tokens, and still has turns for its parts.
    pub(in crate::client) fn has_parts(&self, call: CallId) -> bool {
        self.by_token_set.contains_key(&call)
    }

    /// Handles the response to a request of a call that [has parts](Self::has_parts). A part that was
    /// sent keeps its turn until the call ends.
    pub(in crate::client) fn end_part(&mut self, id: RequestId) {
        if self.all.get(&id).is_some_and(|turn| matches!(turn.stage, Stage::Unsent { .. })) {
            self.end(id);
        }
    }

    /// Ends the turns of the parts of a call that has ended, if it has any.
    pub(in crate::client) fn end_all_parts(&mut self, call: CallId) {
        for part in self.by_token_set.remove(&call).into_iter().flatten() {
            self.end(part);
        }
    }

    /// Ends a request's turn, if it has one. Returns whether the request was still waiting for it.
    pub(in crate::client) fn end(&mut self, id: RequestId) -> bool {
        let id = self.follow_ups.remove(&id).unwrap_or(id);
        // Most requests have no turn, such as those of threads.
        let Some(turn) = self.all.get_mut(&id) else { return false };
        match turn.stage {
            Stage::Unsent { deadline, .. } => {
                turn.stage = Stage::Dropped;
                self.deadlines.remove(&(deadline, id));
                self.to_check.push_back(id);
                return true;
            }
            Stage::Dropped => {}
            Stage::Sent | Stage::Blocking => self.remove(id),
        }
        false
    }

    fn remove(&mut self, id: RequestId) {
        let Some(turn) = self.all.remove(&id) else {
            return impossible!("a turn is removed twice");
        };
        for lock in locks_of(&turn.request, &turn.extent) {
            let key = (turn.route, turn.track, lock.clone());
            if self.latest.get(&key) == Some(&id) {
                self.latest.remove(&key);
            }
        }
        self.to_check.extend(turn.behind);
    }
}

#[cfg(test)]
mod tests;
