//! Performs the I/O of [`Lane`](crate::protocol::lane::Lane)s, the connections that callers use
//! directly: a thread's in `thread.rs`, and an event loop's in `event_loop.rs`. This file pools
//! lanes between uses. The engine opens them (`open.rs`), and a caller without a lane uses the
//! shared connection.

mod event_loop;
mod open;
mod subscription;
mod thread;
mod waiting;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SendError, sync_channel};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::sync::Notify;

pub(crate) use self::event_loop::LoopLane;
use self::subscription::Subscriptions;
use self::thread::ThreadLane;
pub(super) use self::thread::ThreadReply;
pub(crate) use self::waiting::{ListenResult, WaitingThread};
use super::net::socket::Socket;
use super::{Shared, Sink};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::sync::Mutex;
use crate::process::engine;
use crate::process::event_loop::{Connection, EventLoop, Ready, SharedLoop};
use crate::process::interrupt::{INTERRUPT_CHECK, Interrupt, interrupted};
use crate::protocol::Request;
use crate::protocol::lane::{Closing, LaneEnd, LaneGroup};

/// The maximum number of idle thread lanes that are kept for one server.
const MAX_IDLE: usize = 64;
/// After a lane has failed to open, the next one is opened this much later at the earliest, so that
/// a server that refuses connections is not flooded.
const REOPEN_DELAY: Duration = Duration::from_secs(1);
/// How long a thread waits for a new lane before it uses the shared connection.
const OPEN_TIMEOUT: Duration = Duration::from_millis(250);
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
    subscribers: AtomicU32,
}

/// The lanes of a group that has not ended.
struct Pool {
    group: Arc<Group>,
    /// The idle lanes of threads, with the most recently used one last.
    idle: Vec<ThreadLane>,
    /// No thread lane is opened before this moment.
    paused_until: Moment,
    loops: FxHashMap<u64, LoopEntry>,
}

struct EndingGroup {
    id: LaneGroup,
    group: Weak<Group>,
    loops: Vec<Weak<LoopLane>>,
}

struct LoopEntry {
    /// `None` while the lane is being opened, or if that failed.
    lane: Option<Arc<LoopLane>>,
    paused_until: Moment,
}

impl LoopEntry {
    fn usable_lane(&self) -> Option<&Arc<LoopLane>> {
        self.lane.as_ref().filter(|lane| lane.is_usable())
    }
}

impl Lanes {
    pub(super) fn new(are_supported: bool, sink: Arc<dyn Sink>) -> Self {
        Self {
            are_supported,
            pools: Mutex::default(),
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

    /// Closes the lanes of a group. A lane that a thread is using closes when it is put back.
    pub(super) fn end(&self, group: LaneGroup, end: &LaneEnd) {
        let pool = self.pools.lock().remove(&group);
        let mut ending = self.ending.lock();
        ending.retain(|ending| ending.group.strong_count() > 0);
        ending.extend(pool.as_ref().map(|pool| EndingGroup {
            id: group,
            group: Arc::downgrade(&pool.group),
            loops:
                pool.loops.values().filter_map(|of| of.lane.as_ref().map(Arc::downgrade)).collect(),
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
    fn retire(&self, socket: Socket) {
        let reconnected = self.reconnected.clone().notified_owned();
        engine::spawn(async move {
            if tokio::time::timeout(MAX_RETIRED_TIME, reconnected).await.is_ok() {
                tokio::time::sleep(WAITER_MOVE_TIME).await;
            }
            drop(socket);
        });
    }

    pub(super) fn close_retired(&self) {
        self.reconnected.notify_waiters();
    }

    /// Polls the lanes of event loops on their behalf. A loop may take a turn at the same time: each
    /// side reads what the other has not.
    pub(super) async fn poll_loop_lanes(&self) {
        loop {
            let lanes = |pool: &Pool| {
                pool.loops.values().filter_map(|of| of.lane.clone()).collect::<Vec<_>>()
            };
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
    pub(super) fn lane_group(&self, lock: Option<&str>) -> Option<LaneGroup> {
        if !self.lanes.are_supported {
            return None;
        }
        self.protocol.lock().lanes()?.group(lock)
    }

    /// The lane of an event loop, if it is open. If not, one is opened in the background.
    pub(super) fn loop_lane(
        self: &Arc<Self>,
        event_loop: &EventLoop,
        lock: &str,
    ) -> Option<Arc<LoopLane>> {
        let group = self.lane_group(Some(lock))?;
        if let Some(entry) = self
            .lanes
            .pools
            .lock()
            .get(&group)
            .and_then(|pool| pool.loops.get(&event_loop.shared.id))
        {
            if let Some(lane) = entry.usable_lane() {
                return Some(lane.clone());
            }
            if Moment::now() < entry.paused_until {
                return None;
            }
        }
        engine::spawn(self.open_for_loop(group, event_loop.shared.clone()));
        None
    }

    /// Opens a lane for an event loop. Poll the future on the engine.
    pub(super) fn open_for_loop(
        self: &Arc<Self>,
        group: LaneGroup,
        event_loop: Arc<SharedLoop>,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (shared, dial, now) = (self.clone(), self.dial_lane(group), Moment::now());
        let gone = self.lanes.with_pool(group, |pool| {
            // Opening a lane also removes the entries of broken lanes.
            let is_gone =
                |_: &u64, of: &mut LoopEntry| of.usable_lane().is_none() && now >= of.paused_until;
            let gone: Vec<_> = pool.loops.extract_if(is_gone).map(|(_, entry)| entry).collect();
            // This placeholder keeps other calls from opening a second lane meanwhile.
            if let Some((dial, _)) = &dial {
                let opening =
                    LoopEntry { lane: None, paused_until: dial.deadline.max(now + REOPEN_DELAY) };
                pool.loops.entry(event_loop.id).or_insert(opening);
            }
            gone
        });
        async move {
            drop(gone);
            let Some((dial, state)) = dial else { return };
            let open = shared.open_lane(dial, state, true).await;
            let lane = open.and_then(|open| LoopLane::watch(&shared, open, &event_loop));
            let mut entry = Some(LoopEntry { lane, paused_until: Moment::now() + REOPEN_DELAY });
            shared.lanes.with_pool(group, |pool| {
                // A lane that another call has opened meanwhile may be in use already.
                if pool.loops.get(&event_loop.id).is_none_or(|known| known.usable_lane().is_none())
                {
                    entry = entry.take().and_then(|entry| pool.loops.insert(event_loop.id, entry));
                }
            });
        }
    }
}

/// Methods that manage the lanes of threads.
impl Shared {
    /// An idle lane for a request, or a new one if it opens soon. Fails only if interrupted.
    pub(super) fn thread_lane(
        self: &Arc<Self>,
        request: &Request,
        deadline: Moment,
        interrupt: Interrupt<'_>,
    ) -> Result<Option<ThreadLane>> {
        let Some(group) =
            self.lane_group(request.lock()).filter(|_| self.lanes.can_preserve_order())
        else {
            return Ok(None);
        };
        if let Some(lane) = self.take_idle(group, matches!(request, Request::Release { .. })) {
            return Ok(Some(lane));
        }
        let (send, opened) = sync_channel(1);
        self.open_for_thread(group, move |lane| send.send(lane).err().map(|SendError(lane)| lane));
        // Leave most of the request's time for a fallback to the shared connection.
        let until = Moment::now() + OPEN_TIMEOUT.min(deadline.since(Moment::now()) / 4);
        while Moment::now() < until {
            match opened.recv_timeout(INTERRUPT_CHECK.min(until.since(Moment::now()))) {
                Ok(lane) => return Ok(Some(lane)),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) if interrupt() => return Err(interrupted()),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        self.pause_opening(group);
        Ok(None)
    }

    /// An idle lane for a release. If there is none, one is opened in the background.
    pub(super) fn idle_lane(self: &Arc<Self>, lock: &str) -> Option<ThreadLane> {
        let group = self.lane_group(Some(lock))?;
        let lane = self.take_idle(group, true);
        if lane.is_none() && self.open_for_thread(group, Some) {
            self.pause_opening(group);
        }
        lane
    }

    fn take_idle(self: &Arc<Self>, group: LaneGroup, is_for_release: bool) -> Option<ThreadLane> {
        let mut lane = self.lanes.with_pool(group, |pool| pool.idle.pop())??;
        // Check the connection before a release. A release that fails in flight may have reached the
        // server, so its retry treats "not held" as success, which would hide a lease lost in a restart.
        if is_for_release && lane.has_ended(self) {
            self.put_back(lane);
            return None;
        }
        Some(lane)
    }

    fn pause_opening(&self, group: LaneGroup) {
        self.lanes.with_pool(group, |pool| pool.paused_until = Moment::now() + REOPEN_DELAY);
    }

    /// Opens a lane on the engine and passes it to `take`. If `take` hands the lane back, it is pooled.
    /// Returns false if no lane may be opened now.
    fn open_for_thread(
        self: &Arc<Self>,
        group: LaneGroup,
        take: impl FnOnce(ThreadLane) -> Option<ThreadLane> + Send + 'static,
    ) -> bool {
        if self.lanes.with_pool(group, |pool| Moment::now() < pool.paused_until) == Some(true) {
            return false;
        }
        let (Some((dial, state)), shared) = (self.dial_lane(group), self.clone()) else {
            return false;
        };
        engine::spawn(async move {
            match shared.open_lane(dial, state, false).await.and_then(ThreadLane::new) {
                Some(lane) => take(lane).into_iter().for_each(|lane| shared.put_back(lane)),
                None => shared.pause_opening(group),
            }
        });
        true
    }

    /// Returns a lane to the pool, if it is still usable.
    pub(super) fn put_back(self: &Arc<Self>, lane: ThreadLane) {
        let (group, is_usable, is_busy) =
            (lane.open.group.id, lane.open.lane.is_usable(), lane.open.lane.is_busy());
        let mut lane = Some(lane);
        let broken = self.lanes.with_pool(group, |pool| {
            if is_usable && pool.idle.len() < MAX_IDLE {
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
