//! Passes bytes between clients and a server, and holds them back on demand.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::mpsc::channel;
use std::sync::{Arc, Condvar, Mutex};

pub(super) struct Relay {
    pub(super) port: u16,
    shared: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Default)]
struct State {
    /// The client's side of each connection, in the order in which they were accepted.
    accepted: Vec<TcpStream>,
    /// The bytes of these connections are held back.
    held: Range<usize>,
    /// The connections that have ended.
    ended: Vec<usize>,
    /// The connections that have ended with a reset.
    resets: Vec<usize>,
}

impl Relay {
    pub(super) fn start(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self { port: listener.local_addr().unwrap().port(), shared: Arc::default() };
        let shared = relay.shared.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(("127.0.0.1", server)) else { return };
                let mut state = shared.0.lock().unwrap();
                pass_on(&near, &far, state.accepted.len(), shared.clone());
                pass_on(&far, &near, state.accepted.len(), shared.clone());
                state.accepted.push(near);
            }
        });
        relay
    }

    pub(super) fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// How many connections were opened so far.
    pub(super) fn accepted(&self) -> usize {
        self.shared.0.lock().unwrap().accepted.len()
    }

    /// Holds back the bytes of all connections from this one on, or of none. The end of a
    /// connection is passed on in any case.
    pub(super) fn hold_from(&self, connection: Option<usize>) {
        self.hold(connection.map_or(0..0, |first| first..usize::MAX));
    }

    /// Holds back the bytes of these connections, and of no others.
    pub(super) fn hold(&self, connections: Range<usize>) {
        self.shared.0.lock().unwrap().held = connections;
        self.shared.1.notify_all();
    }

    pub(super) fn has_ended(&self, connection: usize) -> bool {
        self.shared.0.lock().unwrap().ended.contains(&connection)
    }

    pub(super) fn resets(&self) -> Vec<usize> {
        self.shared.0.lock().unwrap().resets.clone()
    }

    /// Closes the connections that are open.
    pub(super) fn cut(&self) {
        for socket in &self.shared.0.lock().unwrap().accepted {
            drop(socket.shutdown(Shutdown::Both));
        }
    }
}

fn pass_on(from: &TcpStream, to: &TcpStream, number: usize, shared: Arc<(Mutex<State>, Condvar)>) {
    to.set_nodelay(true).unwrap();
    let [mut from, mut to, other] = [from, to, to].map(|socket| socket.try_clone().unwrap());
    let (send, chunks) = channel();
    let of_reader = shared.clone();
    std::thread::spawn(move || {
        let mut bytes = [0; 16_384];
        let end = loop {
            match from.read(&mut bytes) {
                Ok(count @ 1..) => drop(send.send(bytes[..count].to_vec())),
                end => break end,
            }
        };
        if end.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset) {
            of_reader.0.lock().unwrap().resets.push(number);
        }
        of_reader.0.lock().unwrap().ended.push(number);
        drop(other.shutdown(Shutdown::Both));
    });
    std::thread::spawn(move || {
        for chunk in chunks {
            let is_held = |state: &mut State| state.held.contains(&number);
            drop(shared.1.wait_while(shared.0.lock().unwrap(), is_held));
            drop(to.write_all(&chunk));
        }
    });
}
