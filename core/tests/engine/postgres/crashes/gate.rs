//! A TCP relay that a test can shut, to control when a client reconnects after a crash.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub(super) struct Gate {
    pub(super) port: u16,
    is_open: Arc<AtomicBool>,
    delay: Arc<Mutex<()>>,
}

impl Gate {
    pub(super) fn before(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let is_open = Arc::new(AtomicBool::new(true));
        let gate = Arc::downgrade(&is_open);
        let delay = Arc::new(Mutex::new(()));
        let awaited = delay.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                drop(awaited.lock());
                let Some(is_open) = gate.upgrade() else { return };
                if is_open.load(Ordering::SeqCst)
                    && let Ok(server) = TcpStream::connect(("127.0.0.1", server))
                {
                    forward(&client, &server);
                    forward(&server, &client);
                }
            }
        });
        Self { port, is_open, delay }
    }

    /// Lets new connections wait until the guard is dropped, so that none of them is closed.
    pub(super) fn delay(&self) -> MutexGuard<'_, ()> {
        self.delay.lock().unwrap()
    }

    /// Closes each new connection at once. Existing connections stay open.
    pub(super) fn shut(&self) {
        self.is_open.store(false, Ordering::SeqCst);
    }

    pub(super) fn open(&self) {
        self.is_open.store(true, Ordering::SeqCst);
    }
}

fn forward(from: &TcpStream, to: &TcpStream) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    to.set_nodelay(true).unwrap();
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}
