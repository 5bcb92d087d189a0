//! Distinguishes a dead connection from a slow one.
//!
//! Silence alone proves nothing: the call may wait for a session of a crowded pool, or for a slow
//! disk. So the silent connection stays open while a second one is opened. A pooler serves its
//! clients in order, so if the second one gets through first, the silent one is not in its queue.

use std::time::Duration;

use super::connection::Connection;
use super::link::LinkContext;
use super::opening::{self, ConnectionInfo};
use super::{errors, transaction};
use crate::base::error::Result;
use crate::protocol::tasks::sleep;

/// The shortest silence that makes a connection suspect. A call waits up to 500 ms for a row.
const MIN_SILENCE: Duration = Duration::from_millis(700);
/// The longest pause between two checks for a slow call.
const MAX_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// Returns a row if the server is working on a slow call. `$1` is the session of the silent
/// connection. Behind a pooler it is empty, and a slow call of any client counts. A statement from a
/// file begins with a comment, and must name the schema in the 1,023 bytes that the server shows.
const SLOW_CALL: &str = "SELECT 1 FROM pg_catalog.pg_stat_activity \
    WHERE $1 IN ('', concat(pid, ' ', date_part('epoch', backend_start))) \
    AND datname = current_database() AND usename = session_user AND state = 'active' \
    AND wait_event_type IS DISTINCT FROM 'Client' \
    AND query ~ '^((SELECT|--) .*fencelock[.]|COMMIT$)' \
    AND query_start < clock_timestamp() - interval '500 ms' AND pid <> pg_backend_pid() LIMIT 1";

/// Returns how long a silence may last before a replacement is opened, for a call with this
/// timeout. The rest of the timeout is left for the retry.
pub(super) fn delay(time_of_call: Duration) -> Duration {
    (time_of_call / 4).max(MIN_SILENCE)
}

/// Returns a new connection once the silent one, which has this `session`, counts as dead. The
/// caller drops the future when the silent connection replies.
pub(super) async fn open(
    context: &LinkContext,
    listens: bool,
    session: Option<&str>,
) -> (Connection, ConnectionInfo) {
    let mut pause = MIN_SILENCE;
    loop {
        if let Ok((mut connection, info)) = opening::open(context, listens).await {
            match has_slow_call(&mut connection, session).await {
                Ok(false) => return (connection, info),
                // The slow call may be another client's, or its reply may get lost, so the check is
                // repeated. The pause grows, as each check costs a slow server a login.
                Ok(true) => {
                    connection.close();
                    pause = MAX_CHECK_PAUSE.min(pause * 2);
                }
                Err(_) => {}
            }
        }
        sleep(pause).await;
    }
}

async fn has_slow_call(connection: &mut Connection, session: Option<&str>) -> Result<bool> {
    transaction::begin(&mut connection.output);
    connection.output.run(SLOW_CALL, &[session.unwrap_or_default()]);
    connection.output.sync();
    let rows = connection.next_reply().await?;
    Ok(!rows.map_err(|error| errors::read(&connection.server, &error))?.is_empty())
}
