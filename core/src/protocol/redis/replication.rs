//! The commands that wait for replicas, and what their replies mean.

use std::time::Duration;

use super::command::Command;
use super::resp::Reply;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::whole_ms;

/// How many connections to one server may wait for replicas at a time.
pub(crate) const MAX_CONNECTIONS: usize = 2;
/// How long such a connection stays open without a use.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(30);
/// The timeout of the first WAIT, which is enough for replicas that are up to date. After it, the
/// client checks that the server has enough replicas at all.
pub(crate) const FIRST_WAIT: Duration = Duration::from_millis(250);
/// How much later than its own time limit the reply to WAIT may come.
pub(crate) const WAIT_GRACE: Duration = Duration::from_millis(200);

/// The command that waits until `wanted` replicas have what the connection wrote.
pub(crate) fn wait(wanted: u32, time: Duration) -> Command {
    let mut wait = Command::new("WAIT");
    // 0 would mean no time limit.
    let time = whole_ms(time).max(1);
    wait.number(wanted.into()).number(time);
    wait
}

/// The error of a server that refuses WAIT.
pub(crate) fn explain_refusal(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Backend => error.advise(
            "min_replicas needs the command WAIT, which some providers lack: leave min_replicas \
             out, or use another server",
        ),
        _ => error,
    }
}

/// The command that asks how many replicas there are.
pub(crate) fn info_command() -> Command {
    let mut info = Command::new("INFO");
    info.arg("replication");
    info
}

/// Whether `INFO replication` shows at least `wanted` replicas. True if it shows no count.
pub(crate) fn has_replicas(reply: &Result<Reply>, wanted: u32) -> bool {
    let count = reply.as_ref().ok().and_then(Reply::text).and_then(|info| {
        info.lines().find_map(|line| line.strip_prefix("connected_slaves:")?.trim().parse().ok())
    });
    count.is_none_or(|count: u32| count >= wanted)
}

/// The error for a lease whose deadline has passed before any reply to WAIT.
pub(crate) fn too_slow_error() -> Error {
    Error::new(
        ErrorKind::Unavailable,
        "the replicas (min_replicas) did not confirm the lease in time",
        "check INFO replication on the primary: connected_slaves, and their lag",
    )
}
