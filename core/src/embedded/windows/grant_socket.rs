//! Notifies another process that one of its waiters was granted a lock, or that one of its leases was
//! ended by force. Each process has a mailslot, which takes datagrams as a Unix socket does.
//!
//! Other users can't write to it, and can't take its name first, as that has a random part. They can
//! take the name after the process has ended, so messages go to living processes only.

#![expect(unsafe_code, reason = "mailslots have no safe interface")]

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::windows::io::{AsRawHandle, HandleOrInvalid, OwnedHandle};
use std::path::{Path, PathBuf};
use std::ptr;
use std::sync::Weak;

use tokio::sync::mpsc;
use windows_sys::Win32::Storage::FileSystem::ReadFile;
use windows_sys::Win32::System::Mailslots::CreateMailslotW;
use windows_sys::Win32::System::Threading::INFINITE;

use super::message::{self, Delivery};
use super::open_store::OpenStore;
use super::process_watcher::Liveness;
use super::system::{Private, check, wide};
use super::{fault, process, try_spawn_thread};
use crate::base::error::Result;
use crate::base::token::Token;
use crate::protocol::ledger::Grant;

/// Sends grants to other processes.
#[derive(Debug)]
pub(super) struct GrantSender {
    dir: PathBuf,
}

/// The messages that a thread reads from this process's mailslot. Dropping this ends the thread.
#[derive(Debug)]
pub(super) struct GrantReceiver {
    process: String,
    messages: mpsc::UnboundedReceiver<Vec<u8>>,
}

impl GrantSender {
    /// Opens a process's mailslot.
    pub(super) fn open(dir: &Path, process: &str, _mode: ()) -> Result<(Self, GrantReceiver)> {
        let failed = |error: io::Error| fault::io("can't open a mailslot for", dir, &error);
        let mailslot = make_mailslot(process).map_err(failed)?;
        let (received, messages) = mpsc::unbounded_channel();
        if !try_spawn_thread(move || read_all(&mailslot, &received)) {
            return Err(failed(io::Error::other("no thread could be started")));
        }
        Ok((Self { dir: dir.to_owned() }, GrantReceiver { process: process.to_owned(), messages }))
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
        match process::liveness(&self.dir, process) {
            Liveness::Dead => Delivery::Refused,
            Liveness::Alive(Some(_)) if post(process, message).is_ok() => Delivery::Delivered,
            _ => Delivery::Unknown,
        }
    }
}

impl Drop for GrantReceiver {
    fn drop(&mut self) {
        self.messages.close();
        // Post a dummy message to wake the reader thread, which exits when it finds the channel
        // closed. Posting fails if the thread has already exited.
        let _ = post(&self.process, b"-");
    }
}

pub(super) fn address(process: &str) -> String {
    format!(r"\\.\mailslot\fencelock.{process}")
}

fn make_mailslot(process: &str) -> io::Result<OwnedHandle> {
    let (name, private) = (wide(address(process)), Private::new()?);
    let longest = u32::try_from(message::MAX_MESSAGE_BYTES).unwrap_or(0);
    // SAFETY: the name ends with a 0. The call returns no handle, or one that nobody else closes.
    let mailslot = unsafe {
        let mailslot = CreateMailslotW(name.as_ptr(), longest, INFINITE, private.attributes());
        HandleOrInvalid::from_raw_handle(mailslot)
    };
    mailslot.try_into().map_err(|_| io::Error::last_os_error())
}

fn post(process: &str, message: &[u8]) -> io::Result<()> {
    OpenOptions::new().write(true).open(address(process))?.write_all(message)
}

/// Passes on each message of a mailslot, until the receiver is dropped. Blocks.
fn read_all(mailslot: &OwnedHandle, received: &mpsc::UnboundedSender<Vec<u8>>) {
    let mut buffer = message::buffer();
    let (room, mut length) = (u32::try_from(buffer.len()).unwrap_or(0), 0);
    loop {
        // SAFETY: the handle is open, the buffer has `room` bytes, and the call is synchronous.
        let read = check(unsafe {
            let (mailslot, buffer) = (mailslot.as_raw_handle(), buffer.as_mut_ptr());
            ReadFile(mailslot, buffer, room, &raw mut length, ptr::null_mut())
        });
        if let Err(error) = read {
            return tracing::error!("this process is not notified of grants: {error}");
        }
        if received.send(buffer[..length as usize].to_vec()).is_err() {
            return;
        }
    }
}

/// Receives the grants that other processes send, for as long as the store is open.
pub(super) async fn receive_grants(store: Weak<OpenStore>, mut receiver: GrantReceiver) {
    while let Some(message) = receiver.messages.recv().await {
        let Some(open) = store.upgrade() else { return };
        open.receive(&message);
    }
}
