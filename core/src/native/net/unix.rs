//! Unix sockets. On Windows `without_unix.rs` takes this file's place.

use std::io;
pub(crate) use std::os::unix::net::UnixStream;
use std::path::Path;

use crate::base::error::Result;
pub(crate) use crate::process::system::user_name;

/// Fails, with the given advice, if the system has no Unix sockets.
#[expect(clippy::unnecessary_wraps, reason = "it fails on Windows")]
pub(crate) fn check(_advice: &'static str) -> Result<()> {
    Ok(())
}

pub(crate) async fn connect(path: &Path) -> io::Result<tokio::net::UnixStream> {
    tokio::net::UnixStream::connect(path).await
}

/// The id of the user that the other end runs as.
pub(crate) fn peer_id(stream: &tokio::net::UnixStream) -> Option<u32> {
    stream.peer_cred().ok().map(|peer| peer.uid())
}
