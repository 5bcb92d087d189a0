//! Notifies another process that one of its waiters was granted a lock, or that one of its leases was
//! ended by force. Each process has a Unix socket beside the store, and a message is one datagram
//! to it. If the system refuses the datagram, the process has ended.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Weak;

use super::fault;
use super::message::{self, Delivery};
use super::open_store::OpenStore;
use crate::base::error::Result;
use crate::base::log::log;
use crate::base::token::Token;
use crate::process::fork::{Inherited, ProcessLocal};
use crate::protocol::ledger::Grant;

/// The file extension of sockets.
pub(super) const SOCKET: &str = "sock";
/// The longest path, with its final NUL, that fits in a socket address on every system.
const MAX_PATH_BYTES: usize = 100;
/// If this many messages are queued at once, the socket may have been full, and further messages may
/// have been dropped.
const FULL_SOCKET_MESSAGES: usize = 8;

/// Sends grants to other processes.
#[derive(Debug)]
pub(super) struct GrantSender {
    dir: PathBuf,
    /// A descriptor of `dir`, used to reach sockets whose path is too long for an address.
    opened: File,
    outgoing: UnixDatagram,
    _inherited: [Inherited; 2],
}

/// This process's socket, to which others send grants.
#[derive(Debug)]
pub(super) struct GrantReceiver {
    socket: UnixDatagram,
    inherited: Inherited,
}

impl GrantSender {
    /// Opens a process's socket in the store's directory.
    pub(super) fn open(dir: &Path, process: &str, mode: u32) -> Result<(Self, GrantReceiver)> {
        let failed = |error: io::Error| fault::io("can't open a socket in", dir, &error);
        let opened = File::open(dir).map_err(failed)?;
        let outgoing = UnixDatagram::unbound().map_err(failed)?;
        outgoing.set_nonblocking(true).map_err(failed)?;
        let inherited = [opened.as_raw_fd(), outgoing.as_raw_fd()].map(Inherited::register);
        let sender = Self { dir: dir.to_owned(), opened, outgoing, _inherited: inherited };
        let socket =
            sender.with_socket_path(process, |path| UnixDatagram::bind(path)).map_err(failed)?;
        let inherited = Inherited::register(socket.as_raw_fd());
        let path = dir.join(format!("{process}.{SOCKET}"));
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).map_err(failed)?;
        socket.set_nonblocking(true).map_err(failed)?;
        Ok((sender, GrantReceiver { socket, inherited }))
    }

    /// Calls `work` with a path of a process's socket that is short enough for an address.
    fn with_socket_path<T>(
        &self,
        process: &str,
        work: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let name = format!("{process}.{SOCKET}");
        let path = self.dir.join(&name);
        if path.as_os_str().len() <= MAX_PATH_BYTES {
            return work(&path);
        }
        with_short_path(&self.opened, &name, work)
    }

    /// Whether the socket of the named process is no longer open in any process.
    pub(super) fn has_no_receiver(&self, process: &str) -> bool {
        let reached = UnixDatagram::unbound()
            .and_then(|probe| self.with_socket_path(process, |path| probe.connect(path)));
        let gone = [io::ErrorKind::ConnectionRefused, io::ErrorKind::NotFound];
        reached.is_err_and(|error| gone.contains(&error.kind()))
    }

    /// Sends a grant to the process of its waiter. Never blocks.
    pub(super) fn send(&self, grant: &Grant) -> Delivery {
        self.deliver(&grant.process, &message::write(grant))
    }

    /// Notifies a process that one of its leases was ended by force. Never blocks.
    pub(super) fn send_ended(&self, process: &str, token: &Token) -> Delivery {
        self.deliver(process, &message::write_ended(token))
    }

    fn deliver(&self, process: &str, message: &[u8]) -> Delivery {
        match self.with_socket_path(process, |path| self.outgoing.send_to(message, path)) {
            Ok(_) => Delivery::Delivered,
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock => Delivery::Delivered,
                io::ErrorKind::ConnectionRefused => Delivery::Refused,
                _ => Delivery::Unknown,
            },
        }
    }
}

/// Calls `work` with a short path of a file in an opened directory.
#[cfg(not(target_vendor = "apple"))]
fn with_short_path<T>(
    dir: &File,
    name: &str,
    work: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let opened = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    if !opened.exists() {
        let what = "the store's path is too long for a socket where /proc is missing";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    work(&opened.join(name))
}

/// Calls `work` with a short path of a file in an opened directory. On macOS, a thread can have its
/// own working directory, so the path is relative.
#[cfg(target_vendor = "apple")]
#[expect(unsafe_code, reason = "a thread's working directory has no safe interface")]
fn with_short_path<T>(
    dir: &File,
    name: &str,
    work: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    unsafe extern "C" {
        safe fn pthread_fchdir_np(dir: libc::c_int) -> libc::c_int;
    }
    if pthread_fchdir_np(dir.as_raw_fd()) != 0 {
        return Err(io::Error::last_os_error());
    }
    let done = work(Path::new(name));
    // Restore the process's working directory for this thread.
    pthread_fchdir_np(-1);
    done
}

/// Receives the grants that other processes send, for as long as the store is open.
pub(super) async fn receive_grants(store: Weak<OpenStore>, receiver: GrantReceiver) {
    let _inherited = ProcessLocal::new(receiver.inherited);
    let socket = match tokio::net::UnixDatagram::from_std(receiver.socket) {
        Ok(socket) => socket,
        Err(error) => return log!(error, "this process is not notified of grants: {error}"),
    };
    let mut buffer = message::buffer();
    loop {
        let first = socket.recv(&mut buffer).await;
        let Some(open) = store.upgrade() else { return };
        let mut next_length = first.ok();
        let mut count = 0;
        while let Some(length) = next_length {
            count += 1;
            open.receive(&buffer[..length]);
            next_length = socket.try_recv(&mut buffer).ok();
        }
        if count >= FULL_SOCKET_MESSAGES {
            open.poll_all_waiters();
        }
    }
}
