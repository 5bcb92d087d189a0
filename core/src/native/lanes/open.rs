//! An open lane with its socket, and how the engine opens one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::budget::{Budget, LaneUser, Permit};
use super::subscription::Subscription;
use super::{Group, IDLE_TIME, Lanes, Pool};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::numbered::Numbered;
use crate::base::sync::Mutex;
use crate::native::net::socket::{Bytes, Socket};
use crate::native::net::tcp::{connect_until, open_tcp};
use crate::native::net::{tls, unix};
use crate::native::{Delivery, Done, Shared};
use crate::process::descriptor::AsRawFd;
use crate::process::engine;
use crate::process::fork::Inherited;
use crate::protocol::lane::{Closing, Connected, Lane, LaneEvent, LaneGroup, LaneReport};
use crate::protocol::{Address, Dial, ENGINE, RequestId};

/// A lane that has logged in.
pub(super) struct OpenLane {
    pub(super) socket: Socket,
    pub(super) permit: Permit,
    pub(super) lane: Box<dyn Lane>,
    pub(super) group: Arc<Group>,
    /// The requests that have a callback.
    pub(super) pending: Numbered<RequestId, PendingRequest>,
    /// Set once a caller of this lane had to wait.
    pub(super) subscription: Option<Subscription>,
    /// Whether the socket has to stay subscribed when the lane closes.
    pub(super) should_retire: bool,
}

pub(super) struct PendingRequest {
    pub(super) done: Done,
    pub(super) deadline: Moment,
    pub(super) kind: RequestKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Attempt,
    Release,
    /// A release or a withdrawal that no caller waits for.
    Unawaited,
}

impl OpenLane {
    /// Returns the listener id that a claim can use to have its grant message sent to this lane.
    pub(super) fn listener(&self) -> u32 {
        self.subscription.as_ref().map_or(ENGINE, Subscription::listener)
    }

    /// Subscribes, so that the next waiter receives its grant without a hop through the engine.
    pub(super) fn subscribe(&mut self, shared: &Shared) {
        let subscription =
            self.subscription.insert(shared.lanes.subscriptions.begin(self.group.id));
        self.lane.subscribe(subscription.number(), Moment::now());
    }

    /// Converts a lane event to deliveries. Returns the kind of the request that the event completed,
    /// if any.
    pub(super) fn handle_event(
        &mut self,
        event: LaneEvent,
        deliveries: &mut Vec<Delivery>,
    ) -> Option<RequestKind> {
        // Most turns deliver one response, and `push` would allocate room for four.
        deliveries.reserve_exact(usize::from(deliveries.is_empty()));
        match event {
            LaneEvent::Response(id, response) => {
                let PendingRequest { done, kind, .. } = self.pending.remove(&id)?;
                deliveries.push(Delivery::Reply(done, response));
                return Some(kind);
            }
            LaneEvent::Redirect(id, request) => {
                let PendingRequest { done, deadline, kind } = self.pending.remove(&id)?;
                deliveries.push(Delivery::Redirect(done, request, deadline));
                return Some(kind);
            }
            LaneEvent::Signal(signal) => deliveries.push(Delivery::Signal(signal)),
            LaneEvent::Subscribed => self.subscription.iter_mut().for_each(Subscription::confirm),
            LaneEvent::Report(report) => {
                self.should_retire |= matches!(&report, LaneReport::Unusable(end) if end.how == Closing::KeepSubscription);
                deliveries.push(Delivery::Report(self.group.id, report));
            }
        }
        None
    }
}

impl Lanes {
    /// Returns the budget of the server at this address.
    fn budget_of(&self, address: Address, now: Moment) -> Arc<Mutex<Budget>> {
        let mut budgets = self.budgets.lock();
        budgets
            .retain(|(_, budget)| Arc::strong_count(budget) > 1 || !budget.lock().is_unused(now));
        if let Some((_, budget)) = budgets.iter().find(|(known, _)| *known == address) {
            return budget.clone();
        }
        let budget = Arc::<Mutex<Budget>>::default();
        budgets.push((address, budget.clone()));
        budget
    }
}

impl Shared {
    /// Returns a group's state and its server's budget, and creates its pool if necessary. `None` if
    /// the group has ended.
    fn group_with_budget(
        &self,
        id: LaneGroup,
        now: Moment,
    ) -> Option<(Arc<Group>, Arc<Mutex<Budget>>)> {
        let parts = |pool: &mut Pool| (pool.group.clone(), pool.budget.clone());
        self.lanes.with_pool(id, parts).or_else(|| {
            let mut protocol = self.protocol.lock();
            let budget = self.lanes.budget_of(protocol.lanes()?.dial(id, now)?.to, now);
            // Create the pool while the protocol is still locked, so that the group can't end before
            // its pool exists.
            Some(parts(self.lanes.pools.lock().entry(id).or_insert_with(|| Pool {
                group: Arc::new(Group { id, aborted: std::sync::OnceLock::new() }),
                idle: Vec::new(),
                loops: rustc_hash::FxHashMap::default(),
                budget,
            })))
        })
    }

    /// Counts a request that has found no lane. If the budget allows another lane, the engine opens
    /// it, passes it to `keep`, and closes it once it is idle.
    pub(super) fn open_on_demand(
        self: &Arc<Self>,
        id: LaneGroup,
        user: LaneUser,
        keep: impl FnOnce(&Arc<Self>, OpenLane) + Send + 'static,
    ) {
        let now = Moment::now();
        let Some((group, budget)) = self.group_with_budget(id, now) else { return };
        let Some(permit) = budget.lock().count_miss(user, now) else { return };
        let (shared, is_open) = (self.clone(), permit.watch());
        engine::spawn(async move {
            if let Some(open) = shared.open_lane(group, permit, user).await {
                keep(&shared, open);
            }
            budget.lock().finish_opening(Moment::now());
            let client = Arc::downgrade(&shared);
            drop(shared);
            while is_open() {
                tokio::time::sleep(IDLE_TIME).await;
                let Some(shared) = client.upgrade() else { return };
                shared.lanes.close_idle();
            }
        });
    }

    /// Whether lanes of this group may subscribe to grants.
    pub(super) fn delivers_grants(&self, group: LaneGroup) -> bool {
        self.protocol.lock().lanes().is_some_and(|lanes| lanes.delivers_grants(group))
    }

    /// Connects and logs in, on the engine.
    async fn open_lane(
        self: &Arc<Self>,
        group: Arc<Group>,
        permit: Permit,
        user: LaneUser,
    ) -> Option<OpenLane> {
        let dial = self.protocol.lock().lanes()?.dial(group.id, Moment::now())?;
        // Only an event loop batches its requests.
        let opening = self.connect_lane(&dial, group.id, user == LaneUser::EventLoop);
        let opened = tokio::time::timeout_at(dial.deadline.to_tokio_instant(), opening).await;
        match opened.unwrap_or_else(|_| Err(Error::unavailable("the login took too long"))) {
            Ok((bytes, lane)) => {
                let (socket, pending) = (Socket::new(bytes), Numbered::default());
                Some(OpenLane {
                    socket,
                    permit,
                    lane,
                    group,
                    pending,
                    subscription: None,
                    should_retire: false,
                })
            }
            Err(error) => {
                tracing::debug!("a caller gets no connection of its own to {}: {error}", dial.name);
                None
            }
        }
    }

    async fn connect_lane(
        self: &Arc<Self>,
        dial: &Dial,
        group: LaneGroup,
        batches: bool,
    ) -> Result<(Bytes, Box<dyn Lane>)> {
        self.dialer.refresh_credentials(dial).await;
        let (name, deadline) = (&dial.name, dial.deadline);
        let connected = |round_trip, local: Option<_>| Connected {
            round_trip,
            local: local.filter(|_| batches),
        };
        let (host, port) = match &dial.to {
            Address::Host(host) => host,
            Address::Socket(path) => {
                let mut stream =
                    connect_until(name, deadline, unix::connect(path.as_ref())).await?;
                let lane = self.log_in(group, &mut stream, connected(Duration::ZERO, None)).await?;
                return Ok((Bytes::Unix(stream.into_std().map_err(failed)?), lane));
            }
        };
        let into_error = |failure: crate::protocol::Failure| failure.into_error(name);
        if let Some(settings) = self.dialer.tls_for(dial, host).map_err(into_error)? {
            let (mut stream, time) =
                tls::open(name, &settings, host, *port, deadline).await.map_err(into_error)?;
            let socket = connected(time, tls::local_address(&stream));
            let lane = self.log_in(group, &mut stream, socket).await?;
            return Ok((Bytes::Tls(Box::new(tls::into_socket(stream).map_err(failed)?)), lane));
        }
        let (mut stream, time) = open_tcp(name, host, *port, deadline).await?;
        let socket = connected(time, stream.local_addr().ok());
        let lane = self.log_in(group, &mut stream, socket).await?;
        Ok((Bytes::Tcp(stream.into_std().map_err(failed)?), lane))
    }

    async fn log_in(
        self: &Arc<Self>,
        group: LaneGroup,
        stream: &mut (impl AsyncRead + AsyncWrite + AsRawFd + Unpin + Send),
        socket: Connected,
    ) -> Result<Box<dyn Lane>> {
        let _inherited = Inherited::register(stream.as_raw_fd());
        let opened =
            self.protocol.lock().lanes().map(|lanes| lanes.open(group, socket, Moment::now()));
        let (mut lane, mut buffer) = (opened.ok_or_else(Error::closed)??, vec![0; 1024]);
        while lane.is_busy() {
            let login = lane.bytes_to_write().to_vec();
            stream.write_all(&login).await.and(stream.flush().await).map_err(failed)?;
            lane.written(login.len());
            let count = stream.read(&mut buffer).await.map_err(failed)?;
            lane.receive(&mut &buffer[..count]).map_err(failed)?;
            while let Some(event) = lane.poll_event(Moment::now()) {
                if let LaneEvent::Report(report) = event {
                    self.deliver(Delivery::Report(group, report));
                }
            }
        }
        if lane.is_usable() { Ok(lane) } else { Err(Error::unavailable("the login failed")) }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes it by value")]
fn failed(error: io::Error) -> Error {
    Error::unavailable(format!("the connection failed: {error}"))
}
