//! Runs the portable client on threads and plain sockets, as its hosts in Node and Go do.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fencelock::portable::{Address, Client, Event, HostFunctions, Moment};
use fencelock::{ClientOptions, Result};

use crate::common::HANG_LIMIT;

pub(super) struct Host {
    began: Instant,
    state: Mutex<State>,
}

struct State {
    client: Client,
    sockets: HashMap<u32, TcpStream>,
    calls: HashMap<u32, Sender<Event>>,
    last_call: u32,
}

impl Host {
    pub(super) fn new(url: &str, options: ClientOptions) -> Result<Arc<Self>> {
        let outside = HostFunctions::for_redis(
            || {
                let half = || u128::from(RandomState::new().hash_one(()));
                half() << 64 | half()
            },
            |path, _| std::fs::read(path).map_err(|error| error.to_string()),
        );
        let client = Client::new(url, options, outside, Moment::from_nanos(1))?;
        let state = State { client, sockets: HashMap::new(), calls: HashMap::new(), last_call: 0 };
        let host = Arc::new(Self { began: Instant::now(), state: Mutex::new(state) });
        let timer = Arc::downgrade(&host);
        std::thread::spawn(move || {
            while let Some(host) = timer.upgrade() {
                host.run(|client, now| (client.wake_at() <= now).then(|| client.wake(now)));
                std::thread::sleep(Duration::from_millis(2));
            }
        });
        Ok(host)
    }

    /// Begins a call, and waits for the event that ends it.
    pub(super) fn call(
        self: &Arc<Self>,
        begin: impl FnOnce(&mut Client, u32, Moment),
    ) -> Result<Event> {
        let (send, ended) = channel();
        let mut state = self.state.lock().unwrap();
        state.last_call += 1;
        let call = state.last_call;
        state.calls.insert(call, send);
        drop(state);
        self.run(|client, now| begin(client, call, now));
        match ended.recv_timeout(HANG_LIMIT).expect("the call never ends") {
            Event::Failed { error, .. } => Err(error),
            event => Ok(event),
        }
    }

    /// Calls the client, and carries out what it asks for.
    pub(super) fn run<T>(self: &Arc<Self>, call: impl FnOnce(&mut Client, Moment) -> T) -> T {
        let State { client, sockets, calls, .. } = &mut *self.state.lock().unwrap();
        let result = call(client, Moment::from_nanos(1) + self.began.elapsed());
        while let Some(event) = client.next_event() {
            match event {
                Event::Connect { connection, place, is_private, .. } => {
                    self.connect(connection, place, is_private);
                }
                Event::CredentialsWanted { .. } => unreachable!("the client has no such function"),
                Event::Close(connection) | Event::Reset(connection) => {
                    drop(sockets.remove(&connection).map(|socket| socket.shutdown(Shutdown::Both)));
                }
                Event::Acquired { call, .. }
                | Event::Done { call, .. }
                | Event::HeldLocks { call, .. }
                | Event::Busy { call }
                | Event::Failed { call, .. }
                | Event::Listed { call, .. }
                | Event::Told { call, .. } => drop(calls.remove(&call).unwrap().send(event)),
                Event::Lost { .. } | Event::MemberLost { .. } => {}
                Event::StartTls { .. } => panic!("this host has no TLS"),
            }
        }
        let writes: Vec<_> = client.to_write().map(|(to, bytes)| (to, bytes.to_vec())).collect();
        for (connection, bytes) in writes {
            // The thread that reads the socket reports a failure.
            drop(sockets.get_mut(&connection).map(|socket| socket.write_all(&bytes)));
            client.written(connection, bytes.len());
        }
        result
    }

    /// This host has no TLS, so a handshake never ends, as at a server's plain port.
    fn connect(self: &Arc<Self>, connection: u32, place: Address, is_private: bool) {
        let (host, Address::Host(address)) = (Arc::downgrade(self), place) else {
            panic!("the tests use no Unix socket")
        };
        std::thread::spawn(move || {
            let read = || -> std::io::Result<()> {
                let mut socket = TcpStream::connect(address)?;
                socket.set_nodelay(true)?;
                let Some(open) = host.upgrade() else { return Ok(()) };
                open.state.lock().unwrap().sockets.insert(connection, socket.try_clone()?);
                if !is_private {
                    open.run(|client, now| client.connected(connection, now));
                }
                drop(open);
                let mut bytes = [0; 16_384];
                while let (count @ 1.., Some(host)) = (socket.read(&mut bytes)?, host.upgrade()) {
                    host.run(|client, now| client.received(connection, &bytes[..count], now));
                }
                Ok(())
            };
            let why = read().map_or_else(|error| error.to_string(), |()| "it was closed".into());
            if let Some(host) = host.upgrade() {
                host.run(|client, now| client.broken(connection, 0, &why, now));
            }
        });
    }
}
