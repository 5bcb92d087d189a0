//! Opens a connection for locks: finds the primary, ensures that it has the schema, and sets up the
//! session if that is private.
//!
//! A session is private if the server started it for this connection, so that it ends with the
//! connection. A pooler's session is never private: its next user would inherit its state.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use super::connection::{Connection, garbled, silent};
use super::database::Server;
use super::link::LinkContext;
use super::login::{self, LoggedIn};
use super::statements::Statement;
use super::wire::Output;
use super::{errors, schema, transaction};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::protocol::tasks::{now, sleep, timeout_at};

/// How long one host is tried before the next one is tried in parallel.
const NEXT_HOST_DELAY: Duration = Duration::from_millis(250);
/// How far the server's measure of a session's age may be off: some clocks tick coarsely.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(50);
/// The oldest supported PostgreSQL, as `server_version_num`.
const MIN_SERVER_VERSION: u32 = 140_000;

/// The query that examines a server after the login. It reads only catalogs, so needs no
/// permission.
const SERVER_INFO_QUERY: &str = "SELECT version(), current_setting('server_version_num'), \
    current_setting('transaction_read_only'), pg_backend_pid(), EXISTS (SELECT FROM \
    pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = \
    'fencelock' AND p.proname = 'version'), EXISTS (SELECT FROM pg_catalog.pg_language WHERE \
    lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE')), \
    concat(pid, ' ', date_part('epoch', backend_start)), \
    concat(date_part('epoch', clock_timestamp() - backend_start)) \
    FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_get_activity(pg_backend_pid()) ON true";

/// Names a private session for `pg_stat_activity`, unless the user has named it. As a startup
/// parameter, the name would stay in a pooler's sessions, and label the application's transactions.
const NAME_SESSION: &str = "SELECT set_config('application_name', 'fencelock', false) \
    WHERE current_setting('application_name') = ''";

/// Listens on the channel that the setting `fencelock.channel` names. `LISTEN` takes no parameter,
/// and each new text would be another entry in `pg_stat_statements`.
const LISTEN: &str =
    "DO $$ BEGIN EXECUTE format('LISTEN %I', current_setting('fencelock.channel')); END $$";

/// The properties of an open connection.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionInfo {
    /// The client id under which the connection's waiters queue. Each connection has a new one, as
    /// an old session may survive on the server and keep the advisory lock of its id. A pooled
    /// connection also replaces its id from time to time.
    pub(super) client: String,
    /// Whether the connection is notified of grants.
    pub(super) push: bool,
    /// Whether a pooler may share the session with others, and switch it for each transaction.
    pub(super) pooled: bool,
    /// The session's unique id, of its process id and start time; `None` behind a pooler.
    pub(super) session: Option<String>,
    /// Facts about the server and the connection for `fencelock doctor`, as lines of `name:value`.
    pub(super) report: String,
    /// The version of the database's schema; 0 if it has none.
    pub(super) schema: u32,
    /// Whether the session has prepared [`Statement::BULK`].
    pub(super) has_prepared_bulk: bool,
}

impl ConnectionInfo {
    /// Whether the schema has the functions of the group commit.
    pub(super) fn can_defer(&self) -> bool {
        self.schema >= schema::BULK_VERSION && (self.pooled || self.has_prepared_bulk)
    }
}

/// A server that accepts writes.
struct Primary {
    logged_in: LoggedIn,
    version: String,
    /// The session's unique id, if the session is private.
    session: Option<String>,
    has_schema: bool,
    /// Whether the role may run a `DO` block.
    has_plpgsql: bool,
}

/// Opens a connection. With `listens`, it is notified of grants if its session is private.
///
/// The login may take the connect timeout. Each statement after it may take the longer of both
/// timeouts, as it may have to wait for a session of a pooler.
pub(super) async fn open(
    context: &LinkContext,
    listens: bool,
) -> Result<(Connection, ConnectionInfo)> {
    // Retry, as a role's timeout may be so short that it cancels the statement that lifts it.
    for _ in 0..3 {
        match open_once(context, listens).await {
            Err(error) if errors::is_timeout(&error) => {}
            opened => return opened.map_err(Error::not_done),
        }
    }
    open_once(context, listens).await.map_err(Error::not_done)
}

async fn open_once(context: &LinkContext, listens: bool) -> Result<(Connection, ConnectionInfo)> {
    let deadline = now() + context.connect_timeout;
    let timeout = context.connect_timeout.max(context.response_timeout);
    let was_login_early = |error: &Error| {
        context.credentials.as_ref().is_some_and(|cache| cache.note_login_error(error))
    };
    let primary = match find_primary(context, deadline, timeout).await {
        // The second connection waits for the credentials function.
        Err(error) if was_login_early(&error) => find_primary(context, deadline, timeout).await,
        found => found,
    }?;
    let LoggedIn { mut connection, encrypted, .. } = primary.logged_in;
    let schema = schema::ensure(&mut connection, &context.database, primary.has_schema).await?;
    let (client, session) = (context.database.random_id()?, primary.session);
    let (pooled, push) = (session.is_none(), listens && session.is_some());
    let mut has_prepared_bulk = false;
    if !pooled {
        let output = &mut connection.output;
        transaction::begin(output);
        output.run(NAME_SESSION, &[]);
        transaction::prepare_session(output);
        // A call can be prepared only if the schema is there.
        for statement in Statement::ALL.into_iter().filter(|_| schema > 0) {
            output.parse(statement.name, statement.sql);
        }
        if push {
            listen(output, &client, primary.has_plpgsql);
        }
        output.sync();
        // These statements need more of the schema, which may be damaged. So they may fail on
        // their own.
        if schema > 0 {
            transaction::begin(output);
            for statement in Statement::BULK {
                if let Some(sql) = statement.sql_for(schema) {
                    output.parse(statement.name, sql);
                }
            }
            output.sync();
        }
        connection.next_reply().await?.map_err(|error| errors::read(&connection.server, &error))?;
        has_prepared_bulk = schema > 0 && connection.next_reply().await?.is_ok();
    }
    let report = format!(
        "postgres_version:{}\nschema_version:{schema}\nencrypted:{encrypted}\npush:{push}\n",
        primary.version
    );
    Ok((
        connection,
        ConnectionInfo { client, push, pooled, session, report, schema, has_prepared_bulk },
    ))
}

/// Makes a private session listen for a client's grants, and for forced releases.
fn listen(output: &mut Output, client: &str, has_plpgsql: bool) {
    if has_plpgsql {
        output.run("SELECT set_config('fencelock.channel', $1, true)", &[&format!("fl_{client}")]);
        output.run(LISTEN, &[]);
    } else {
        output.run(&format!("LISTEN \"fl_{client}\""), &[]);
    }
    output.run("LISTEN fl_forced", &[]);
    // Other sessions probe this advisory lock to see whether this one is alive.
    output.run("SELECT pg_advisory_lock(hashtextextended($1, 7412))", &[client]);
}

/// Tries the hosts in parallel, each after a short delay or after the previous one's failure. A
/// former primary may drop packets, and must not hold up the others.
async fn find_primary(
    context: &LinkContext,
    deadline: Moment,
    timeout: Duration,
) -> Result<Primary> {
    let mut servers = context.database.servers.iter();
    let (mut tries, mut failures) = (Vec::<Boxed<'_, _>>::new(), Vec::new());
    loop {
        if let Some(server) = servers.next() {
            tries.push(Box::pin(log_in_to_primary(context, server, deadline, timeout)));
        } else if tries.is_empty() {
            break;
        }
        tokio::select! {
            biased;
            ended = take_first_finished(&mut tries) => match ended {
                Ok(primary) => return Ok(primary),
                Err(error) => failures.push(error),
            },
            () = sleep(NEXT_HOST_DELAY), if servers.len() > 0 => {}
        }
    }
    // A permanent error or a refused login says more than that no host answers.
    let permanent = failures.iter().find(|error| !error.is_retryable() || failures.len() == 1);
    let denied = || failures.iter().find(|error| error.kind() == ErrorKind::Denied);
    if let Some(error) = permanent.or_else(denied) {
        return Err(error.clone());
    }
    let each: Vec<_> = failures.iter().map(Error::what).collect();
    Err(Error::unavailable(format!("no host is a primary that answers: {}", each.join("; "))))
}

/// Waits for the first of the futures to end, and removes it. Cancel-safe.
async fn take_first_finished<T>(futures: &mut Vec<Boxed<'_, T>>) -> T {
    poll_fn(|cx| {
        for index in 0..futures.len() {
            if let Poll::Ready(output) = futures[index].as_mut().poll(cx) {
                drop(futures.remove(index));
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
    .await
}

/// Logs in by the deadline, and checks that the server is a supported primary. Each statement may
/// take `timeout`.
async fn log_in_to_primary(
    context: &LinkContext,
    server: &Server,
    deadline: Moment,
    timeout: Duration,
) -> Result<Primary> {
    let begun = now();
    let login = timeout_at(deadline, login::open(context, server, deadline));
    let mut logged_in = login.await.unwrap_or_else(|_| Err(silent(server)))?;
    let connection = &mut logged_in.connection;
    connection.timeout = timeout;
    let facts = connection.try_query(SERVER_INFO_QUERY).await?;
    // A server that is not PostgreSQL may fail this query. Ask for its version alone then, so that
    // the error can name the product.
    let product = if let Ok(facts) = &facts {
        facts.first().cloned()
    } else {
        connection.output.query("SELECT version()");
        let rows = connection.next_reply().await.ok().and_then(std::result::Result::ok);
        rows.unwrap_or_default().concat().pop()
    };
    check_product(&connection.server, &product.flatten().unwrap_or_default())?;
    let facts = facts.map_err(|error| errors::read(&connection.server, &error))?;
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    let Ok([_, version, read_only, process, has_schema, has_plpgsql, session, age]) =
        <[String; 8]>::try_from(facts)
    else {
        return Err(garbled(&connection.server));
    };
    let version: u32 = version.parse().map_err(|_| garbled(&connection.server))?;
    let shown = format!("{}.{}", version / 10_000, version % 10_000);
    let failure = if version < MIN_SERVER_VERSION {
        let what = format!("{} has version {shown}", connection.server);
        Error::new(ErrorKind::Unsupported, what, "use PostgreSQL 14 or later")
    } else if read_only == "on" {
        let what = format!("{} is read-only, as a replica is", connection.server);
        Error::unavailable(what).advise(errors::PRIMARY_ADVICE)
    } else {
        // A pooler invents the process id that it reports at the login. If it passes on a real id,
        // the session is usually older than this connection. A `SET ROLE` may hide the age.
        let oldest = (now().since(begun) + CLOCK_TOLERANCE).as_secs_f64();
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
