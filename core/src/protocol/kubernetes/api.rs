//! Sends requests to the API server: with the current token, on pooled connections, and no sooner
//! than the server allows each of them.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{OnceCell, Semaphore};

use super::Cluster;
use super::denials::Readiness;
use super::errors::{garbled, refusal, starting, throttled};
use super::http::{Connection, Head};
use super::server_clock::ServerClock;
use crate::base::clock::Moment;
use crate::base::credentials::CredentialCache;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::password_origin::PasswordOrigin;
use crate::base::sync::Mutex;
use crate::protocol::tasks::{now, sleep_until, timeout_at};

/// How many requests are in flight at most. Renewals and the starts of watches each have as many.
const MAX_CONNECTIONS: usize = 8;
/// How long an unused connection is trusted. Load balancers drop older ones in silence.
const MAX_IDLE: Duration = Duration::from_secs(60);
/// How often a request looks for an idle connection while its new one is opening.
const SLOW_OPENING: Duration = Duration::from_millis(250);
/// How often the token is read. The kubelet replaces it at least two minutes before it expires.
const TOKEN_AGE: Duration = Duration::from_secs(60);
/// The pause after a 429 without `Retry-After`, and the shortest one.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// The kind of a request, which decides its method and the permission that it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verb {
    Get,
    List,
    Watch,
    Create,
    Patch,
    Delete,
}

/// A request.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) verb: Verb,
    /// The path and the query.
    pub(super) path: String,
    /// An array is a JSON Patch, and a patch with an object is a merge patch.
    pub(super) body: Option<Value>,
    /// For a renewal, the TTL of its lease. A renewal never waits behind other requests.
    pub(super) renews: Option<Duration>,
    /// For a release, when it gets its last try, even if `Retry-After` asks for a longer pause.
    pub(super) retry_by: Option<Moment>,
    /// Whether the request may reach the server after its connection was given up. That is
    /// harmless for a read, and for the removal of a holder or waiter whose id is never used again.
    pub(super) may_arrive_late: bool,
}

/// Identifies a request across its retries: the verb, the path, the name of a new Lease, and
/// whether it is a renewal.
type CallKey = (Verb, String, Option<String>, bool);

impl Call {
    pub(super) fn new(verb: Verb, path: &str, body: Option<Value>) -> Self {
        let may_arrive_late = matches!(verb, Verb::Get | Verb::List | Verb::Watch);
        Self { verb, path: path.to_owned(), body, renews: None, retry_by: None, may_arrive_late }
    }

    fn key(&self) -> CallKey {
        let name = self.body.as_ref().and_then(|body| body["metadata"]["name"].as_str());
        (self.verb, self.path.clone(), name.map(str::to_owned), self.renews.is_some())
    }

    /// The pause before the retry of this request. `Retry-After` grows to 32 s, which would end a
    /// lease, so a renewal waits only so long that it gets two more tries.
    pub(super) fn pause(&self, retry_after: Option<Duration>, now: Moment) -> Duration {
        let longest = self.renews.map_or(MAX_PAUSE, |ttl| MAX_PAUSE.min(ttl / 4));
        let left = self.retry_by.map(|at| at.since(now)).filter(|left| *left >= MIN_PAUSE);
        let longest = left.map_or(longest, |left| left.min(longest));
        retry_after.unwrap_or_default().min(longest).max(MIN_PAUSE)
    }
}

/// A response.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) status: u16,
    /// `Null` if the body is not JSON.
    pub(super) body: Value,
    /// A moment before the request was sent.
    pub(super) sent: Moment,
    /// The connection of a watch that has begun, before its first event.
    pub(super) events: Option<Connection>,
}

pub(super) struct Api {
    pub(super) cluster: Arc<Cluster>,
    /// The path of the namespace's Leases.
    pub(super) leases: String,
    connect_timeout: Duration,
    /// The results of the option `credentials`, which a driver refreshes for each new connection.
    credentials: Option<Arc<CredentialCache>>,
    calls: Semaphore,
    renewals: Semaphore,
    watches: Semaphore,
    /// Set once the server's version has been checked.
    pub(super) is_supported: OnceCell<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The unused connections, each with the moment of its last response.
    idle: Vec<(Connection, Moment)>,
    /// The bearer token, and when to read it again.
    token: Option<(String, Moment)>,
    clock: ServerClock,
    /// When `clock` last got a `Date`.
    dated_at: Option<Moment>,
    /// When each request that has to wait may be sent again. The server throttles by the kind of
    /// request, so a pause says nothing about the others.
    pauses: BTreeMap<CallKey, Moment>,
    readiness: Readiness,
    lost_writes: u64,
}

impl fmt::Debug for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Api({})", self.cluster)
    }
}

impl Api {
    pub(super) fn new(cluster: Arc<Cluster>, options: &ClientOptions) -> Self {
        let namespace = cluster.namespace();
        Self {
            leases: format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"),
            cluster,
            connect_timeout: options.connect_timeout,
            credentials: options.credential_cache.clone(),
            calls: Semaphore::new(MAX_CONNECTIONS),
            renewals: Semaphore::new(MAX_CONNECTIONS),
            watches: Semaphore::new(MAX_CONNECTIONS),
            is_supported: OnceCell::new(),
            state: Mutex::default(),
        }
    }

    /// Returns a lower bound for the server's time since 1970.
    pub(super) fn time(&self) -> Duration {
        self.state.lock().clock.at(now())
    }

    /// For how long [`time`](Self::time) has been extrapolated.
    pub(super) fn time_age(&self) -> Duration {
        self.state.lock().dated_at.map_or(Duration::MAX, |at| now().since(at))
    }

    /// Counts the writes whose outcome is unknown.
    pub(super) fn lost_writes(&self) -> u64 {
        self.state.lock().lost_writes
    }

    pub(super) fn close(&self) {
        self.state.lock().idle.clear();
    }

    pub(super) fn silent(&self) -> Error {
        Error::unavailable(format!("{} did not answer in time", self.cluster.name()))
    }

    /// Sends a request, if the server's version is supported.
    ///
    /// Returns a response that is a success, or a 404, 409 or 422 from the API server. The error
    /// is ambiguous if a write may have been carried out.
    pub(super) async fn call(&self, call: &Call, deadline: Moment) -> Result<Reply> {
        self.require_version(deadline).await?;
        self.request(call, deadline).await
    }

    /// Sends a request to any version. Retries it after a 429 if time remains, once after a 401,
    /// and once after a 403 from a server that may just have become ready.
    pub(super) async fn request(&self, call: &Call, deadline: Moment) -> Result<Reply> {
        let (mut has_new_token, mut has_probed) = (false, false);
        loop {
            self.wait_for_pause(call, deadline).await?;
            let (head, reply) = self.exchange(call, deadline).await?;
            let is_status = reply.body["kind"] == "Status";
            let error = || self.refusal(&reply);
            match reply.status {
                429 => {}
                401 if !has_new_token => has_new_token = true,
                401 | 403 if self.state.lock().readiness.follows_outage(now()) => {
                    return Err(starting(&error()));
                }
                // The function may return a valid token later.
                401 if self.credentials.is_some() => return Err(error().retryable()),
                403 if !has_probed && !self.state.lock().readiness.was_ready(reply.sent) => {
                    if self.is_starting(deadline).await {
                        return Err(starting(&error()));
                    }
                    has_probed = true;
                }
                200 if reply.events.is_some() => return Ok(reply),
                200..300 if head.date.is_none() || !reply.body.is_object() => {
                    return Err(self.lost(call, garbled()));
                }
                200..300 | 404 | 409 | 422 if reply.status < 300 || is_status => return Ok(reply),
                500.. => return Err(self.lost(call, error())),
                _ => return Err(error()),
            }
        }
    }

    /// The error for a status that the caller has no use for. A 401 says where the token came from.
    fn refusal(&self, reply: &Reply) -> Error {
        let error = refusal(reply.status, &reply.body);
        let origin = match self.credentials {
            Some(_) => Some(PasswordOrigin::Function),
            None => self.cluster.token_origin(),
        };
        match origin {
            Some(origin) if reply.status == 401 => origin.add_to(error, "token"),
            _ => error,
        }
    }

    /// Asks the server whether it is starting. The pool returns the connection that was used last,
    /// so this reaches the one of several servers that has just answered.
    async fn is_starting(&self, deadline: Moment) -> bool {
        let Ok((head, _)) = self.exchange(&Call::new(Verb::Get, "/readyz", None), deadline).await
        else {
            return true;
        };
        self.state.lock().readiness.note_probe(head.status, now())
    }

    /// Marks the error of a request that the server may have carried out.
    fn lost(&self, call: &Call, error: Error) -> Error {
        if call.body.is_none() {
            return error;
        }
        self.state.lock().lost_writes += 1;
        error.maybe_done()
    }

    /// Keeps a request from being sent again for this long.
    pub(super) fn pause(&self, call: &Call, time: Duration) {
        let pauses = &mut self.state.lock().pauses;
        pauses.retain(|_, until| *until > now());
        pauses.insert(call.key(), now() + time);
    }

    /// Waits until the server takes this request again.
    async fn wait_for_pause(&self, call: &Call, deadline: Moment) -> Result<()> {
        loop {
            let paused_until = self.state.lock().pauses.get(&call.key()).copied();
            match paused_until.filter(|until| *until > now()) {
                Some(until) if until >= deadline => return Err(throttled()),
                Some(until) => sleep_until(until).await,
                None if now() >= deadline => return Err(self.silent()),
                None => return Ok(()),
            }
        }
    }

    fn token(&self) -> Result<Option<String>> {
        if let Some(credentials) = &self.credentials {
            return Ok(Some(credentials.get()?.password.trim().to_owned()));
        }
        let known = self.state.lock().token.clone();
        if let Some((token, _)) = known.as_ref().filter(|(_, until)| now() < *until) {
            return Ok(Some(token.clone()));
        }
        // While the file is being replaced, the last token may still be valid.
        let token = match self.cluster.read_token() {
            Ok(None) => return Ok(None),
            Ok(Some(token)) => token,
            Err(error) => known.ok_or(error)?.0,
        };
        self.state.lock().token = Some((token.clone(), now() + TOKEN_AGE));
        Ok(Some(token))
    }

    /// Notes what any response says about the server's time, its load and the token.
    fn note(&self, call: &Call, head: &Head, sent: Moment) {
        if head.status == 429 || head.status >= 500 && head.retry_after.is_some() {
            self.pause(call, call.pause(head.retry_after, now()));
        }
        let mut state = self.state.lock();
        // Other responses may come from a proxy, which has a clock of its own.
        if let (Some(date), 200..300 | 404) = (head.date, head.status) {
            state.clock.note(date, sent, now());
            state.dated_at = Some(now());
        }
        // A 500 is about one request, as from an admission webhook.
        if head.status > 500 {
            state.readiness.note_outage(now());
        }
        if head.status == 401 {
            // The next request reads the file, or opens a connection and so calls the function.
            state.token.iter_mut().for_each(|(_, until)| *until = Moment::PAST);
            state.idle.clear();
            if let Some(credentials) = &self.credentials {
                credentials.note_refusal();
            }
        }
    }

    async fn open(&self, deadline: Moment) -> Result<Connection> {
        let dial = self.cluster.dial(deadline.min(now() + self.connect_timeout));
        Connection::open(dial).await.inspect_err(|_| self.state.lock().readiness.note_outage(now()))
    }

    async fn take_idle(&self) -> Option<Connection> {
        loop {
            let (mut connection, used) = self.state.lock().idle.pop()?;
            if now() < used + MAX_IDLE && connection.is_usable().await {
                return Some(connection);
            }
        }
    }

    /// Returns an idle connection or a new one. If the new one is slow to open, one that has become
    /// idle meanwhile takes its place, as a server may accept no more and still serve the old ones.
    async fn connection(&self, deadline: Moment) -> Result<Connection> {
        let mut opening = pin!(self.open(deadline));
        loop {
            if let Some(connection) = self.take_idle().await {
                return Ok(connection);
            }
            if let Ok(opened) = timeout_at(now() + SLOW_OPENING, &mut opening).await {
                return opened;
            }
        }
    }

    async fn exchange(&self, call: &Call, deadline: Moment) -> Result<(Head, Reply)> {
        let is_watch = call.verb == Verb::Watch;
        let slots = match call.renews {
            Some(_) => &self.renewals,
            None if is_watch => &self.watches,
            None => &self.calls,
        };
        let _slot = timeout_at(deadline, slots.acquire()).await.map_err(|_| self.silent())?;
        // A watch keeps its connection, and the pool's are to be ready for a grant.
        let mut connection =
            if is_watch { self.open(deadline).await? } else { self.connection(deadline).await? };
        let (request, sent) = (self.encode(call)?, now());
        let response = timeout_at(deadline, async {
            let head = connection.send(&request, call.may_arrive_late).await?;
            let is_stream = is_watch && head.status == 200;
            Ok((head, if is_stream { None } else { Some(connection.read_body().await?) }))
        });
        let (head, body) =
            response.await.unwrap_or_else(|_| Err(self.silent())).map_err(|error| {
                // What has broken or silenced this connection has probably hit the idle ones too.
                self.close();
                self.state.lock().readiness.note_outage(now());
                self.lost(call, error)
            })?;
        self.note(call, &head, sent);
        let status = head.status;
        let Some(body) = body else {
            return Ok((head, Reply { status, body: Value::Null, sent, events: Some(connection) }));
        };
        let mut state = self.state.lock();
        if !head.closes && status != 401 && state.idle.len() < 2 * MAX_CONNECTIONS {
            state.idle.push((connection, now()));
        }
        let body = serde_json::from_slice(&body).unwrap_or_default();
        Ok((head, Reply { status, body, sent, events: None }))
    }

    fn encode(&self, call: &Call) -> Result<Vec<u8>> {
        let (method, format) = match (call.verb, &call.body) {
            (Verb::Get | Verb::List | Verb::Watch, _) => ("GET", "json"),
            (Verb::Create, _) => ("POST", "json"),
            (Verb::Patch, Some(Value::Array(_))) => ("PATCH", "json-patch+json"),
            (Verb::Patch, _) => ("PATCH", "merge-patch+json"),
            (Verb::Delete, _) => ("DELETE", "json"),
        };
        let mut text = format!(
            "{method} {} HTTP/1.1\r\nHost: {}\r\nUser-Agent: fencelock/{}\r\n\
             Accept: application/json\r\n",
            call.path,
            self.cluster.authority(),
            env!("CARGO_PKG_VERSION")
        );
        if let Some(token) = self.token()? {
            if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                let what = "the token has a space, or a character that is not ASCII";
                return Err(Error::new(ErrorKind::Denied, what, "give only the token itself"));
            }
            // Writing to a String cannot fail.
            let _ = write!(text, "Authorization: Bearer {token}\r\n");
        }
        let body = call.body.as_ref().map_or_default(Value::to_string);
        if !body.is_empty() {
            let length = body.len();
            let _ = write!(text, "Content-Type: application/{format}\r\n");
            let _ = write!(text, "Content-Length: {length}\r\n");
        }
        Ok((text + "\r\n" + &body).into_bytes())
    }
}
