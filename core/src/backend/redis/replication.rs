//! The commands that wait for replicas, and what their answers mean.

use std::time::Duration;

use super::command::Command;
use super::resp::Reply;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::whole_ms;

/// How many connections wait at most.
pub(crate) const MOST: usize = 16;
/// Replicas that are up to date answer within this time. If they do not, we ask whether there are
/// enough.
pub(crate) const SOON: Duration = Duration::from_millis(250);
/// How much later than its own time limit the answer to WAIT may come.
pub(crate) const LATE: Duration = Duration::from_millis(200);

/// The command that waits until `wanted` replicas have what the connection wrote.
pub(crate) fn wait(wanted: u32, time: Duration) -> Command {
    let mut wait = Command::new("WAIT");
    // 0 would mean no time limit.
    let time = whole_ms(time).max(1);
    wait.number(wanted.into()).number(time);
    wait
}

/// The error of a server that refuses WAIT.
pub(crate) fn refused(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Backend => error.advise(
            "min_replicas needs the command WAIT, which some providers lack: leave min_replicas \
             out, or use another server",
        ),
        _ => error,
    }
}

/// The command that asks how many replicas there are.
pub(crate) fn ask() -> Command {
    let mut ask = Command::new("INFO");
    ask.arg("replication");
    ask
}

/// Whether the server has `wanted` replicas at all, by its answer. A server that does not say may
/// have them.
pub(crate) fn has(said: &Result<Reply>, wanted: u32) -> bool {
    let count = said.as_ref().ok().and_then(Reply::text).and_then(|info| {
        info.lines().find_map(|line| line.strip_prefix("connected_slaves:")?.trim().parse().ok())
    });
    count.is_none_or(|count: u32| count >= wanted)
}

/// The error of a lease for which there was no connection in time.
pub(crate) fn too_many() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "too many acquires wait for replicas (min_replicas): 16 at a time are the most",
        "check INFO replication on the primary: connected_slaves, and their lag",
    )
}
