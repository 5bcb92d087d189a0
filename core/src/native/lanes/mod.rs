//! Performs the I/O of [`Lane`](crate::protocol::lane::Lane)s, the connections that callers use
//! directly: a thread's in `thread.rs`, and an event loop's in `event_loop.rs`. This file pools
//! lanes between uses. No caller waits for one: it uses the shared connection, and the engine opens
//! a lane (`open.rs`) if that happens often (`budget.rs`).

mod budget;
mod event_loop;
mod open;
mod subscription;
mod thread;
mod waiting;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

use self::budget::{Budget, LaneUser, Permit};
pub(crate) use self::event_loop::LoopLane;
use self::subscription::Subscriptions;
use self::thread::ThreadLane;
pub(super) use self::thread::ThreadReply;
pub(crate) use self::waiting::{ListenResult, WaitingThread};
use super::net::socket::Socket;
use super::{Shared, Sink};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind};
use crate::base::sync::Mutex;
use crate::process::engine;
use crate::process::event_loop::{Connection, EventLoop, Ready};
use crate::protocol::lane::{Closing, LaneEnd, LaneGroup};
use crate::protocol::{Address, Request};

/// A lane without a request for this long is closed, after twice the time at the latest.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// The pause before the engine reads responses on idle lanes that no thread has read.
const UNREAD_RESPONSE_DELAY: Duration = Duration::from_millis(5);
/// How often the engine polls the lanes of event loops while a client closes with requests in flight.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a retired socket is kept at most. No heartbeat keeps a waiter's place for longer.
const MAX_RETIRED_TIME: Duration = Duration::from_secs(30);
/// The time that waiters get to move to a new connection before the retired one is closed.
const WAITER_MOVE_TIME: Duration = Duration::from_millis(250);

/// The lanes of one client.
pub(super) struct Lanes {
    /// Whether the protocol supports lanes.
    pub(super) are_supported: bool,
    pools: Mutex<FxHashMap<LaneGroup, Pool>>,
    /// The budget of each server. It outlasts the server's groups, whose sockets may stay open.
    budgets: Mutex<Vec<(Address, Arc<Mutex<Budget>>)>>,
    subscriptions: Arc<Subscriptions>,
    /// Counts the unawaited releases in flight on the shared connection: each holds a clone.
    pub(super) shared_releases: Arc<()>,
    /// The groups that have ended, while some of their lanes still wait for responses.
    ending: Mutex<Vec<EndingGroup>>,
    /// Whether an engine task is scheduled to read responses on idle lanes.
    is_reading_idle: AtomicBool,
    reconnected: Arc<Notify>,
}

/// The state that all lanes to one server share.
#[derive(Debug)]
struct Group {
    id: LaneGroup,
    /// Set when the group is aborted: the reason why responses on its lanes are no longer valid.
    aborted: OnceLock<Error>,
}

/// The lanes of a group that has not ended.
struct Pool {
    group: Arc<Group>,
    /// The idle lanes of threads, with the most recently used one last.
    idle: Vec<ThreadLane>,
    /// The lanes of event loops, by the loop's id.
    loops: FxHashMap<u64, Arc<LoopLane>>,
    budget: Arc<Mutex<Budget>>,
}

struct EndingGroup {
    id: LaneGroup,
    group: Weak<Group>,
    loops: Vec<Weak<LoopLane>>,
}

impl Lanes {
    pub(super) fn new(are_supported: bool, sink: Arc<dyn Sink>) -> Self {
        Self {
            are_supported,
            pools: Mutex::default(),
            budgets: Mutex::default(),
            subscriptions: Arc::new(Subscriptions::new(sink)),
            shared_releases: Arc::default(),
            ending: Mutex::default(),
            is_reading_idle: AtomicBool::new(false),
            reconnected: Arc::default(),
        }
    }

    /// Whether an attempt may use a lane. It must not overtake its caller's last release.
    pub(super) fn can_preserve_order(&self) -> bool {
        Arc::strong_count(&self.shared_releases) == 1
    }

    pub(super) fn has_listener(&self, listener: u32) -> bool {
        self.subscriptions.has_listener(listener)
    }

    /// Calls `change` on a group's pool, unless the group has ended. `change` must return anything
    /// that it removes, as dropping a lane runs callbacks, which must not happen under this mutex.
    fn with_pool<T>(&self, group: LaneGroup, change: impl FnOnce(&mut Pool) -> T) -> Option<T> {
        self.pools.lock().get_mut(&group).map(change)
    }

    /// The lane of an event loop, if it is open.
    pub(super) fn of_loop(
        &self,
        group: LaneGroup,
        event_loop: &EventLoop,
    ) -> Option<Arc<LoopLane>> {
        let id = event_loop.shared.id;
        self.with_pool(group, |pool| pool.loops.get(&id).filter(|lane| lane.is_usable()).cloned())?
    }

    /// Closes the lanes of a group. A lane that a thread is using closes when it is put back.
    pub(super) fn end(&self, group: LaneGroup, end: &LaneEnd) {
        let pool = self.pools.lock().remove(&group);
        let mut ending = self.ending.lock();
        ending.retain(|ending| ending.group.strong_count() > 0);
        ending.extend(pool.as_ref().map(|pool| EndingGroup {
            id: group,
            group: Arc::downgrade(&pool.group),
            loops: pool.loops.values().map(Arc::downgrade).collect(),
        }));
        let found = ending.iter().find(|ending| ending.id == group);
        let (state, loops) =
            found.map(|of| (of.group.upgrade(), of.loops.clone())).unwrap_or_default();
        drop(ending);
        // When the client closes, a thread may finish its request: the response is still valid.
        let aborts = end.how == Closing::Abort && end.why.kind() != ErrorKind::Closed;
        if let Some(state) = state.filter(|_| aborts) {
            state.aborted.get_or_init(|| end.why.clone());
        }
        loops.iter().filter_map(Weak::upgrade).for_each(|lane| lane.close(end));
        // Waiters move to the shared connection now: their lanes may lead to a former primary.
        self.subscriptions.forget(group);
    }

    /// Keeps a subscribed socket open until the client has reconnected.
    fn retire(&self, socket: Socket, permit: Permit) {
        let reconnected = self.reconnected.clone().notified_owned();
        engine::spawn(async move {
            if tokio::time::timeout(MAX_RETIRED_TIME, reconnected).await.is_ok() {
                tokio::time::sleep(WAITER_MOVE_TIME).await;
            }
            drop((socket, permit));
        });
    }

    pub(super) fn close_retired(&self) {
        self.reconnected.notify_waiters();
    }

    /// Closes the lanes that have had no request for [`IDLE_TIME`].
    fn close_idle(&self) {
        let (used_before, mut threads, mut loops) =
            (Moment::now() - IDLE_TIME, Vec::new(), Vec::new());
        for pool in self.pools.lock().values_mut() {
            threads.extend(pool.idle.extract_if(.., |lane| lane.is_unused_since(used_before)));
            loops.extend(pool.loops.values().cloned());
        }
        // A waiter may rely on the subscription of a loop's lane, and has to move first.
        let end =
            LaneEnd { why: Error::unavailable("it was idle"), how: Closing::KeepSubscription };
        for lane in loops.iter().filter(|lane| lane.is_unused_since(used_before)) {
            lane.close(&end);
        }
        // `loops` keeps these lanes alive until the mutex is released.
        for pool in self.pools.lock().values_mut() {
            let is_closed = |lane: &Arc<LoopLane>| {
                !lane.is_usable() && loops.iter().any(|of| Arc::ptr_eq(of, lane))
            };
            pool.loops.retain(|_, lane| !is_closed(lane));
        }
    }

    /// Polls the lanes of event loops on their behalf. A loop may take a turn at the same time: each
    /// side reads what the other has not.
    pub(super) async fn poll_loop_lanes(&self) {
        loop {
            let lanes = |pool: &Pool| pool.loops.values().cloned().collect::<Vec<_>>();
            let all: Vec<_> = self.pools.lock().values().flat_map(lanes).collect();
            for lane in &all {
                lane.turn(Ready { readable: true, writable: true, ended: false });
            }
            let is_busy = all.into_iter().any(|lane| lane.is_busy());
            tokio::time::sleep(if is_busy { POLL_INTERVAL } else { 10 * POLL_INTERVAL }).await;
        }
    }
}

/// Methods that manage the lanes of event loops.
impl Shared {
    pub(super) fn lane_group(&self, lock: &str) -> Option<LaneGroup> {
        if !self.lanes.are_supported {
            return None;
        }
        self.protocol.lock().lanes()?.group(Some(lock))
    }

    /// The lane of an event loop, if it is open. If not, a busy client opens one in the background.
    pub(super) fn loop_lane(
        self: &Arc<Self>,
        event_loop: &EventLoop,
        lock: &str,
    ) -> Option<Arc<LoopLane>> {
        let group = self.lane_group(lock)?;
        let lane = self.lanes.of_loop(group, event_loop);
        if lane.is_none() {
            let event_loop = event_loop.shared.clone();
            self.open_on_demand(group, LaneUser::EventLoop, move |shared, open| {
                let mut spare = LoopLane::watch(shared, open, &event_loop);
                shared.lanes.with_pool(group, |pool| {
                    spare = spare.take().and_then(|lane| pool.loops.insert(event_loop.id, lane));
                });
            });
        }
        lane
    }
}

/// Methods that manage the lanes of threads.
impl Shared {
    /// An idle lane for a request. If there is none, a busy client opens one in the background.
    pub(super) fn idle_lane(self: &Arc<Self>, request: &Request) -> Option<ThreadLane> {
        let group = self.lane_group(request.lock()?)?;
        let lane = self.take_idle(group, matches!(request, Request::Release { .. }));
        if lane.is_none() {
            self.open_on_demand(group, LaneUser::Thread, |shared, open| {
                if let Some(lane) = ThreadLane::new(open) {
                    shared.put_back(lane);
                }
            });
        }
        lane
    }

    fn take_idle(self: &Arc<Self>, group: LaneGroup, is_for_release: bool) -> Option<ThreadLane> {
        let mut lane = self.lanes.with_pool(group, |pool| pool.idle.pop())??;
        // Check the connection before a release. A release that fails in flight may have reached the
        // server, so its retry can't tell whether "not held" means a lease lost in a restart.
        if is_for_release && lane.has_ended(self) {
            self.put_back(lane);
            return None;
        }
        Some(lane)
    }

    /// Returns a lane to the pool, if it is still usable.
    pub(super) fn put_back(self: &Arc<Self>, lane: ThreadLane) {
        let (group, is_usable, is_busy) =
            (lane.open.group.id, lane.open.lane.is_usable(), lane.open.lane.is_busy());
        let mut lane = Some(lane);
        let broken = self.lanes.with_pool(group, |pool| {
            if is_usable {
                pool.idle.extend(lane.take());
            }
            // The other idle lanes are probably broken too, by an idle timeout or a server restart.
            (!is_usable).then(|| std::mem::take(&mut pool.idle))
        });
        drop((lane, broken));
        if is_busy && !self.lanes.is_reading_idle.swap(true, Ordering::AcqRel) {
            engine::spawn(self.clone().read_idle());
        }
    }

    /// Reads the responses to releases on idle lanes, until none is outstanding.
    async fn read_idle(self: Arc<Self>) {
        loop {
            tokio::time::sleep(UNREAD_RESPONSE_DELAY).await;
            // Clear the flag before reading the lanes, so that a release sent from now on starts a
            // new reader task and is not missed.
            self.lanes.is_reading_idle.store(false, Ordering::Release);
            let (mut deliveries, mut broken, mut is_busy) = (Vec::new(), Vec::new(), false);
            // Read the lanes without taking them out of the pool, so that a caller's next request
            // goes on the same connection as its release.
            for pool in self.lanes.pools.lock().values_mut() {
                for lane in pool.idle.iter_mut().filter(|lane| lane.open.lane.is_busy()) {
                    lane.read_nonblocking(&self, &mut deliveries);
                    is_busy |= lane.open.lane.is_busy();
                }
                broken.extend(pool.idle.extract_if(.., |lane| !lane.open.lane.is_usable()));
            }
            self.deliver_all(deliveries);
            drop(broken);
            if !is_busy || self.lanes.is_reading_idle.swap(true, Ordering::AcqRel) {
                return;
            }
        }
    }
}
