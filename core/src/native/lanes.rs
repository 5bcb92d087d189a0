//! Keeps the sockets of a client's lanes, and opens new ones on the engine.

use std::sync::Arc;
use std::time::Duration;

use super::deferred::{Deferred, Errand, Work};
use super::event_loop::LoopLane;
use super::net::socket::{Bytes, Socket};
use super::net::tcp::{connect_until, endpoints, open_tcp};
use super::net::{tls, unix};
use super::session::{Session, State};
use super::thread::ThreadLane;
use crate::base::clock::Moment;
use crate::base::log::log;
use crate::base::numbered::Numbered;
use crate::client::{LaneOutput, LaneUser};
use crate::process::engine;
use crate::process::event_loop::{EventLoop, SharedLoop};
use crate::protocol::lane::Connected;
use crate::protocol::{Address, ConnectionId, Dial, Failure};

/// The size of a lane's read buffer.
pub(super) const READ_BYTES: usize = 16_384;

#[derive(Default)]
pub(super) struct Sockets {
    /// The lanes of threads, except those that are lent.
    pub(super) threads: Numbered<ConnectionId, Box<ThreadLane>>,
    loops: Numbered<ConnectionId, Arc<LoopLane>>,
}

impl State {
    /// Turns an output for a lane into work. `event_loop` is that of the caller.
    pub(super) fn route_lane(
        &mut self,
        connection: ConnectionId,
        output: LaneOutput,
        deferred: &mut Deferred,
        event_loop: Option<&EventLoop>,
    ) {
        let act: fn(&LoopLane) = match output {
            LaneOutput::Open(dial, user) => {
                let event_loop = event_loop.filter(|_| user != LaneUser::Thread);
                let event_loop = event_loop.map(|event_loop| event_loop.shared.clone());
                return deferred.push(Work::OpenLane(connection, dial, event_loop));
            }
            LaneOutput::Lend { for_call } => {
                let lane = self.sockets.threads.remove(&connection);
                match lane.and_then(|lane| lane.next_duty(self, Moment::now())) {
                    Some(lane) if for_call => deferred.errand = Some(Errand::Lane(lane)),
                    lane => deferred.extend(lane.map(Work::Serve)),
                }
                return;
            }
            LaneOutput::Close => {
                deferred
                    .extend(self.sockets.threads.remove(&connection).map(Work::CloseThreadLane));
                let lane = self.sockets.loops.remove(&connection);
                return deferred.extend(lane.map(|lane| Work::Loop(lane, LoopLane::close)));
            }
            LaneOutput::Reset => {
                deferred
                    .extend(self.sockets.threads.remove(&connection).map(Work::ResetThreadLane));
                let lane = self.sockets.loops.remove(&connection);
                return deferred.extend(lane.map(|lane| Work::Loop(lane, LoopLane::reset)));
            }
            LaneOutput::ResetOnClose => {
                // Setting a socket's option never blocks, so it need not be deferred.
                if let Some(lane) = self.sockets.threads.get(&connection) {
                    lane.reset_on_close();
                }
                LoopLane::reset_on_close
            }
            LaneOutput::Write => LoopLane::write,
            LaneOutput::WriteLater => LoopLane::write_later,
            LaneOutput::Read => LoopLane::check,
        };
        deferred
            .extend(self.sockets.loops.get(&connection).map(|lane| Work::Loop(lane.clone(), act)));
    }
}

/// A lane's socket, ready for its kind of user.
enum Opened {
    Thread(Box<ThreadLane>),
    Loop(Arc<LoopLane>),
}

/// Connects a lane on the engine, and hands it to the client.
pub(super) fn open(
    session: &Arc<Session>,
    connection: ConnectionId,
    dial: Dial,
    event_loop: Option<Arc<SharedLoop>>,
) {
    let session = session.clone();
    engine::spawn(async move {
        let opened = connect(&session, &dial).await.and_then(|(bytes, connected)| {
            let socket = Socket::new(bytes);
            let lane = match &event_loop {
                Some(owner) => LoopLane::new(&session, connection, socket, owner).map(Opened::Loop),
                None => ThreadLane::new(connection, socket).map(Opened::Thread),
            };
            Ok((lane.map_err(|error| session.dialer.diagnose(&error))?, connected))
        });
        if let Err(failure) = &opened {
            let error = failure.clone().into_error(&dial.name);
            log!(debug, "a caller gets no connection of its own to {}: {error}", dial.name);
        }
        session.serve(|deferred| {
            session.step(deferred, |state, now| match opened {
                Ok((lane, connected)) => {
                    match lane {
                        Opened::Thread(lane) => state.sockets.threads.insert(connection, lane),
                        Opened::Loop(lane) => state.sockets.loops.insert(connection, lane),
                    }
                    state.client.lane_connected(connection, connected, now);
                }
                Err(failure) => state.client.lane_broken(connection, failure, now),
            });
        });
    });
}

async fn connect(session: &Session, dial: &Dial) -> Result<(Bytes, Connected), Failure> {
    session.dialer.refresh_credentials(dial).await;
    let failed = |error| session.dialer.diagnose(&error);
    let (host, port) = match &dial.to {
        Address::Host(host) => host,
        Address::Socket(path) => {
            let stream = connect_until(dial, unix::connect(path.as_ref())).await;
            let stream = stream.map_err(Failure::Unreachable)?.into_std().map_err(failed)?;
            return Ok((
                Bytes::Unix(stream),
                Connected { round_trip: Duration::ZERO, endpoints: None },
            ));
        }
    };
    if let Some(settings) = session.dialer.tls_for(dial, host)? {
        let (stream, round_trip) = tls::open(dial, &settings, host, *port).await?;
        let connected = Connected { round_trip, endpoints: endpoints(tls::tcp_stream(&stream)) };
        return Ok((Bytes::Tls(Box::new(tls::into_socket(stream).map_err(failed)?)), connected));
    }
    let (stream, round_trip) = open_tcp(dial, host, *port).await.map_err(Failure::Unreachable)?;
    let connected = Connected { round_trip, endpoints: endpoints(&stream) };
    Ok((Bytes::Tcp(stream.into_std().map_err(failed)?), connected))
}
