//! Opens a connection for locks: finds the primary, has the schema there, finds out about a pooler,
//! and listens.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::connection::{Connection, garbled};
use super::database::Database;
use super::login::{self, LoggedIn};
use super::statements::Statement;
use super::wire::Message;
use super::{refusal, schema};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::token::client_id;

/// How long one host is tried before the next one is tried beside it.
const NEXT_HOST: Duration = Duration::from_millis(250);
/// How long we try whether messages pass a pooler.
const PROBE: Duration = Duration::from_millis(500);
/// The oldest PostgreSQL that fencelock takes, as `server_version_num`.
const OLDEST: u32 = 140_000;

/// Only catalogs are read, so this needs no permission.
const FACTS: &str = "SELECT version(), current_setting('server_version_num'), \
    current_setting('transaction_read_only'), pg_backend_pid(), EXISTS (SELECT FROM \
    pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = \
    'fencelock' AND p.proname = 'version'), (SELECT concat(pid, ' ', date_part('epoch', backend_start)) \
    FROM pg_catalog.pg_stat_get_activity(pg_backend_pid()))";

/// How a connection may be used.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// The id under which its waiters queue. An old session may live on at the server and keep the
    /// advisory lock of its id, so each connection has another.
    pub(super) client: String,
    /// Whether it is notified of grants.
    pub(super) push: bool,
    /// Whether a pooler may give each of its transactions another session.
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
    number: usize,
    version: String,
    /// The id of the process that has really answered.
    process: String,
    session: String,
    has_schema: bool,
}

/// Opens a connection by the deadline. With `listens`, it is notified of grants if it can be.
pub(super) async fn open(
    database: &Arc<Database>,
    listens: bool,
    deadline: Moment,
) -> Result<(Connection, Terms)> {
    let opening = async {
        // A role's limit may be so short that it ends the statement that lifts it.
        for _ in 0..3 {
            match open_once(database, listens, deadline).await {
                Err(error) if refusal::is_time_out(&error) => {}
                opened => return opened,
            }
        }
        open_once(database, listens, deadline).await
    };
    // Each host has its own error a little before.
    let limit = (deadline + Duration::from_millis(10)).for_timer();
    let opened = tokio::time::timeout_at(limit, opening).await;
    opened.unwrap_or_else(|_| Err(silent(database))).map_err(Error::not_done)
}

async fn open_once(
    database: &Arc<Database>,
    listens: bool,
    deadline: Moment,
) -> Result<(Connection, Terms)> {
    let primary = find_primary(database, deadline).await?;
    let LoggedIn { mut connection, process, encrypted } = primary.logged_in;
    let schema = schema::provide(&mut connection, database, primary.has_schema).await?;
    let client = client_id()?;
    // A pooler makes up the id that it tells at the login.
    let pooled = primary.process != process.to_string();
    let push = listens
        && (!pooled || passes_messages(&mut connection, database, primary.number, &client).await?);
    let session = (!pooled).then_some(primary.session);
    let pooled = pooled && !push;
    if !pooled {
        settle(&mut connection, push.then_some(&client), schema > 0).await?;
    }
    let report = format!(
        "postgres_version:{}\nschema_version:{schema}\nencrypted:{encrypted}\npush:{push}\n",
        primary.version
    );
    Ok((connection, Terms { client, push, pooled, session, report, schema }))
}

/// The error of a server that takes connections, and does not answer.
pub(super) fn silent(server: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!("{server} did not answer in time"))
}

/// Tries each host a little after the one before, or when that has failed: an old primary may
/// swallow packets.
async fn find_primary(database: &Arc<Database>, deadline: Moment) -> Result<Primary> {
    let mut numbers = 0..database.servers.len();
    let (mut tries, mut failures) = (JoinSet::new(), Vec::<Error>::new());
    loop {
        if let Some(number) = numbers.next() {
            let database = database.clone();
            tries.spawn(async move {
                let examined = examine(&database, number, deadline);
                let examined = tokio::time::timeout_at(deadline.for_timer(), examined).await;
                examined.unwrap_or_else(|_| Err(silent(&database.servers[number])))
            });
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

async fn examine(database: &Database, number: usize, deadline: Moment) -> Result<Primary> {
    let mut logged_in = login::open(database, &database.servers[number], deadline).await?;
    let connection = &mut logged_in.connection;
    let facts = connection.query(FACTS).await;
    // Another database may not understand the question, and is still to be named.
    let product = if let Ok(facts) = &facts {
        facts.first().cloned()
    } else {
        connection.output.query("SELECT version()");
        let rows = connection.answer().await.ok().and_then(std::result::Result::ok);
        rows.unwrap_or_default().concat().pop()
    };
    check_product(&connection.server, &product.flatten().unwrap_or_default())?;
    let facts: Vec<String> = facts?.into_iter().flatten().collect();
    let Ok([_, version, read_only, process, has_schema, session]) = <[String; 6]>::try_from(facts)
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
        return Ok(Primary {
            logged_in,
            number,
            version: shown,
            process,
            session,
            has_schema: has_schema == "t",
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

/// Whether a message from another connection reaches this one while it is idle. Then the pooler
/// keeps a session for it.
async fn passes_messages(
    connection: &mut Connection,
    database: &Database,
    number: usize,
    client: &str,
) -> Result<bool> {
    let (channel, begun) = (format!("fl_probe_{client}"), Moment::now());
    let listener =
        connection.query(&format!("LISTEN \"{channel}\"; SELECT pg_backend_pid()")).await?;
    // A login takes several round trips.
    let deadline = Moment::now() + PROBE + Moment::now().since(begun) * 8;
    let probe = async {
        let mut other =
            login::open(database, &database.servers[number], deadline).await?.connection;
        let sql = format!("UNLISTEN \"{channel}\"; NOTIFY \"{channel}\"; SELECT pg_backend_pid()");
        let sender = other.query(&sql).await;
        other.close();
        if sender? == listener {
            return Ok(false);
        }
        while !matches!(connection.next().await?, Message::Notification(_)) {}
        Ok::<_, Error>(true)
    };
    let passes = tokio::time::timeout_at(deadline.for_timer(), probe).await;
    connection.query(&format!("UNLISTEN \"{channel}\"")).await?;
    Ok(matches!(passes, Ok(Ok(true))))
}

/// Sets up a session that is ours alone. It listens if it has a client id. Statements can be
/// prepared only if the schema is there.
async fn settle(
    connection: &mut Connection,
    client: Option<&String>,
    prepares: bool,
) -> Result<()> {
    // The role's limit is meant for the program's statements. Ours must not wait long for a table
    // that an administrator has locked, or we would give up one session after another.
    connection
        .output
        .query("SET statement_timeout = 0; SET lock_timeout = '500ms'; SET default_transaction_isolation = 'read committed'");
    // Others try the advisory lock to see whether this session lives.
    connection.output.query(&client.map_or_else(String::new, |client| {
        format!(
            "LISTEN \"fl_{client}\"; LISTEN fl_forced; \
             SELECT pg_advisory_lock(hashtextextended('{client}', 7412))"
        )
    }));
    for statement in Statement::ALL.into_iter().filter(|_| prepares) {
        connection.output.parse(statement.name, statement.sql);
    }
    connection.output.sync();
    for _ in 0..3 {
        connection.answer().await?.map_err(|error| refusal::read(&connection.server, &error))?;
    }
    Ok(())
}
