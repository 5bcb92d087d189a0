//! Opens a connection for locks: finds the primary, has the schema there, and sets up the session if
//! it is private.
//!
//! A session is private if the server started it for this connection, so that it ends with the
//! connection. No session of a pooler is, in any mode: its next user would find what we left.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::connection::{Connection, garbled, silent};
use super::database::Database;
use super::link::Common;
use super::login::{self, LoggedIn};
use super::statements::Statement;
use super::wire::Output;
use super::{refusal, schema, transaction};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::token::client_id;

/// How long one host is tried before the next one is tried beside it.
const NEXT_HOST: Duration = Duration::from_millis(250);
/// How far the server's measure of a session's age may be off: some clocks tick coarsely.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);
/// The oldest PostgreSQL that fencelock takes, as `server_version_num`.
const OLDEST: u32 = 140_000;

/// Only catalogs are read, so this needs no permission.
const FACTS: &str = "SELECT version(), current_setting('server_version_num'), \
    current_setting('transaction_read_only'), pg_backend_pid(), EXISTS (SELECT FROM \
    pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = \
    'fencelock' AND p.proname = 'version'), EXISTS (SELECT FROM pg_catalog.pg_language WHERE \
    lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')), \
    concat(pid, ' ', date_part('epoch', backend_start)), \
    concat(date_part('epoch', clock_timestamp() - backend_start)) \
    FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_get_activity(pg_backend_pid()) ON true";

/// Names a private session for `pg_stat_activity`, unless the user has. As a parameter of the login,
/// the name would stay in a pooler's sessions, and label the application's transactions.
const NAME_SESSION: &str = "SELECT set_config('application_name', 'fencelock', false) \
    WHERE current_setting('application_name') = ''";

/// Listens on the channel that the setting `fencelock.channel` names. `LISTEN` takes no parameter,
/// and each new text would be another entry in `pg_stat_statements`.
const LISTEN: &str =
    "DO $$ BEGIN EXECUTE format('LISTEN %I', current_setting('fencelock.channel')); END $$";

/// How a connection may be used.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// The id under which its waiters queue. An old session may live on at the server and keep the
    /// advisory lock of its id, so each connection has another.
    pub(super) client: String,
    /// Whether it is notified of grants.
    pub(super) push: bool,
    /// Whether its session may be shared with others, and be another one for each transaction.
    pub(super) pooled: bool,
    /// Names its session among all that the server ever had; `None` behind a pooler.
    pub(super) session: Option<String>,
    /// The server and the connection, for `fencelock doctor`: lines of `name:value`.
    pub(super) report: String,
    /// The version of the database's schema, which may be older than this client's.
    pub(super) schema: u32,
}

/// A server that accepts writes.
struct Primary {
    logged_in: LoggedIn,
    version: String,
    /// Names the session if it is private.
    session: Option<String>,
    has_schema: bool,
    /// Whether the role may run a `DO` block.
    has_plpgsql: bool,
}

/// Opens a connection. With `listens`, it is notified of grants if its session is private.
///
/// The login may take the connect timeout. Each statement after it may take the longer of both
/// timeouts, as it may have to wait for a session of a pooler.
pub(super) async fn open(common: &Common, listens: bool) -> Result<(Connection, Terms)> {
    // A role's limit may be so short that it ends the statement that lifts it.
    for _ in 0..3 {
        match open_once(common, listens).await {
            Err(error) if refusal::is_time_out(&error) => {}
            opened => return opened.map_err(Error::not_done),
        }
    }
    open_once(common, listens).await.map_err(Error::not_done)
}

async fn open_once(common: &Common, listens: bool) -> Result<(Connection, Terms)> {
    let deadline = Moment::now() + common.connect_timeout;
    let timeout = common.connect_timeout.max(common.response_timeout);
    let primary = find_primary(&common.database, deadline, timeout).await?;
    let LoggedIn { mut connection, encrypted, .. } = primary.logged_in;
    let schema = schema::provide(&mut connection, &common.database, primary.has_schema).await?;
    let (client, session) = (client_id()?, primary.session);
    let (pooled, push) = (session.is_none(), listens && session.is_some());
    if !pooled {
        let output = &mut connection.output;
        transaction::begin(output, false);
        output.run(NAME_SESSION, &[]);
        // A call can be prepared only if the schema is there.
        let calls = Statement::ALL.into_iter().filter(|_| schema > 0);
        for statement in transaction::PRELUDE.into_iter().chain(calls) {
            output.parse(statement.name, statement.sql);
        }
        if push {
            listen(output, &client, primary.has_plpgsql);
        }
        output.sync();
        connection.answer().await?.map_err(|error| refusal::read(&connection.server, &error))?;
    }
    let report = format!(
        "postgres_version:{}\nschema_version:{schema}\nencrypted:{encrypted}\npush:{push}\n",
        primary.version
    );
    Ok((connection, Terms { client, push, pooled, session, report, schema }))
}

/// Has a private session listen for the grants of a client, and for forced releases.
fn listen(output: &mut Output, client: &str, has_plpgsql: bool) {
    if has_plpgsql {
        output.run("SELECT set_config('fencelock.channel', $1, true)", &[&format!("fl_{client}")]);
        output.run(LISTEN, &[]);
    } else {
        output.run(&format!("LISTEN \"fl_{client}\""), &[]);
    }
    output.run("LISTEN fl_forced", &[]);
    // Others try the advisory lock to see whether this session lives.
    output.run("SELECT pg_advisory_lock(hashtextextended($1, 7412))", &[client]);
}

/// Tries each host a little after the one before, or when that has failed: an old primary may
/// swallow packets.
async fn find_primary(
    database: &Arc<Database>,
    deadline: Moment,
    timeout: Duration,
) -> Result<Primary> {
    let mut numbers = 0..database.servers.len();
    let (mut tries, mut failures) = (JoinSet::new(), Vec::<Error>::new());
    loop {
        if let Some(number) = numbers.next() {
            let database = database.clone();
            tries.spawn(async move { examine(&database, number, deadline, timeout).await });
        }
        tokio::select! {
            ended = tries.join_next() => match ended {
                Some(Ok(Ok(primary))) => return Ok(primary),
                Some(Ok(Err(error))) => failures.push(error),
                Some(Err(error)) => failures.push(Error::unavailable(error.to_string())),
                None => break,
            },
            () = tokio::time::sleep(NEXT_HOST), if !numbers.is_empty() => {}
        }
    }
    // Waiting does not mend a wrong password, so that error comes first.
    if let Some(error) = failures.iter().find(|error| !error.is_retryable() || failures.len() == 1)
    {
        return Err(error.clone());
    }
    let each: Vec<_> = failures.iter().map(Error::what).collect();
    Err(Error::unavailable(format!("no host is a primary that answers: {}", each.join("; "))))
}

/// Logs in by the deadline, and asks what the server is. Each statement may take the `timeout`.
async fn examine(
    database: &Database,
    number: usize,
    deadline: Moment,
    timeout: Duration,
) -> Result<Primary> {
    let (server, begun) = (&database.servers[number], Moment::now());
    let login =
        tokio::time::timeout_at(deadline.for_timer(), login::open(database, server, deadline));
    let mut logged_in = login.await.unwrap_or_else(|_| Err(silent(server)))?;
    let connection = &mut logged_in.connection;
    connection.timeout = timeout;
    let facts = connection.try_query(FACTS).await?;
    // Another database may not understand the question, and is still to be named.
    let product = if let Ok(facts) = &facts {
        facts.first().cloned()
    } else {
        connection.output.query("SELECT version()");
        let rows = connection.answer().await.ok().and_then(std::result::Result::ok);
        rows.unwrap_or_default().concat().pop()
    };
    check_product(&connection.server, &product.flatten().unwrap_or_default())?;
    let facts = facts.map_err(|error| refusal::read(&connection.server, &error))?;
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    let Ok([_, version, read_only, process, has_schema, has_plpgsql, session, age]) =
        <[String; 8]>::try_from(facts)
    else {
        return Err(garbled(&connection.server));
    };
    let version: u32 = version.parse().map_err(|_| garbled(&connection.server))?;
    let shown = format!("{}.{}", version / 10_000, version % 10_000);
    let failure = if version < OLDEST {
        let what = format!("{} has version {shown}", connection.server);
        Error::new(ErrorKind::Unsupported, what, "use PostgreSQL 14 or later")
    } else if read_only == "on" {
        let what = format!("{} is read-only, as a replica is", connection.server);
        Error::unavailable(what).advise(refusal::PRIMARY)
    } else {
        // A pooler makes up the process id that it tells at the login. If it passes on a real id,
        // the session is as a rule older than this connection. A `SET ROLE` may hide the age.
        let oldest = (Moment::now().since(begun) + CLOCK_TOLERANCE).as_secs_f64();
        let is_private = process == logged_in.process.to_string()
            && age.parse().ok().is_none_or(|age: f64| age <= oldest);
        return Ok(Primary {
            logged_in,
            version: shown,
            session: is_private.then_some(session),
            has_schema: has_schema == "t",
            has_plpgsql: has_plpgsql == "t",
        });
    };
    logged_in.connection.close();
    Err(failure)
}

/// Refuses databases that speak PostgreSQL's protocol, but lock rows in another way.
fn check_product(server: &str, version: &str) -> Result<()> {
    let others = [("CockroachDB", "CockroachDB"), ("-YB-", "YugabyteDB"), ("Redshift", "Redshift")];
    match others.iter().find(|(sign, _)| version.contains(sign)) {
        Some((_, name)) => Err(Error::new(
            ErrorKind::Unsupported,
            format!(
                "{server} is a {name}, which lacks the row locks or messages that fencelock needs"
            ),
            "keep locks in a PostgreSQL, a Redis or a ZooKeeper",
        )),
        None => Ok(()),
    }
}
