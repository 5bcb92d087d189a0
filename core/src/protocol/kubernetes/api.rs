//! Sends requests to the API server: with the current token, on pooled connections, and no sooner
//! than the server allows.

use std::collections::BTreeSet;
use std::fmt::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Semaphore;

use super::Cluster;
use super::errors::{garbled, refusal, throttled};
use super::http::{Connection, Head};
use super::server_clock::ServerClock;
use crate::base::clock::Moment;
use crate::base::credentials::CredentialCache;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::sync::Mutex;
use crate::protocol::tasks::{now, sleep_until, timeout_at};

/// How many requests are in flight at most, and as many renewals beside them.
const MAX_CONNECTIONS: usize = 8;
/// How long an unused connection is trusted. Load balancers drop older ones in silence.
const MAX_IDLE: Duration = Duration::from_secs(60);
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
    /// Whether the request renews a lease, and so must not wait behind other requests.
    pub(super) is_renewal: bool,
}

impl Call {
    pub(super) fn new(verb: Verb, path: &str, body: Option<Value>) -> Self {
        Self { verb, path: path.to_owned(), body, is_renewal: false }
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
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The unused connections, each with the moment of its last response.
    idle: Vec<(Connection, Moment)>,
    /// The bearer token, and when to read it again.
    token: Option<(String, Moment)>,
    clock: ServerClock,
    /// The end of the pause that `Retry-After` has asked for.
    paused_until: Option<Moment>,
    /// The verbs that the server has permitted on Leases.
    permitted: BTreeSet<Verb>,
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
            state: Mutex::default(),
        }
    }

    /// Returns a lower bound for the server's time since 1970.
    pub(super) fn time(&self) -> Duration {
        self.state.lock().clock.at(now())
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

    /// Sends a request. Retries it after a 429 if time remains, and once after a 401.
    ///
    /// Returns a response that is a success, or a 404, 409 or 422 from the API server. The error
    /// is ambiguous if a write may have been carried out.
    pub(super) async fn call(&self, call: &Call, deadline: Moment) -> Result<Reply> {
        let slots = if call.is_renewal { &self.renewals } else { &self.calls };
        let _slot = timeout_at(deadline, slots.acquire()).await.map_err(|_| self.silent())?;
        let mut is_retry = false;
        loop {
            self.wait_for_pause(deadline).await?;
            let (head, reply) = self.exchange(call, deadline).await?;
            let is_status = reply.body["kind"] == "Status";
            match reply.status {
                429 => {}
                401 if !is_retry => is_retry = true,
                200..300 if head.date.is_none() || !reply.body.is_object() => {
                    return Err(self.lost(call, garbled()));
                }
                200..300 | 404 | 409 | 422 if reply.status < 300 || is_status => {
                    if call.path.starts_with(&self.leases) {
                        self.state.lock().permitted.insert(call.verb);
                    }
                    return Ok(reply);
                }
                500.. => return Err(self.lost(call, self.refusal(call.verb, &reply))),
                _ => return Err(self.refusal(call.verb, &reply)),
            }
        }
    }

    /// Begins a watch on a connection of its own, and returns that before the first event.
    pub(super) async fn watch(&self, path: &str, deadline: Moment) -> Result<Connection> {
        self.wait_for_pause(deadline).await?;
        let (mut connection, sent) = (self.open(deadline).await?, now());
        let request = self.encode(&Call::new(Verb::Watch, path, None))?;
        let head = connection.send(&request).await?;
        self.note(&head, sent);
        if head.status == 200 {
            self.state.lock().permitted.insert(Verb::Watch);
            return Ok(connection);
        }
        let body = serde_json::from_slice(&connection.read_body().await?).unwrap_or_default();
        Err(self.refusal(Verb::Watch, &Reply { status: head.status, body, sent }))
    }

    /// The error for a response that its caller has no use for.
    pub(super) fn refusal(&self, verb: Verb, reply: &Reply) -> Error {
        refusal(reply.status, &reply.body, self.state.lock().permitted.contains(&verb))
    }

    /// Marks the error of a request that the server may have carried out.
    fn lost(&self, call: &Call, error: Error) -> Error {
        if call.body.is_none() {
            return error;
        }
        self.state.lock().lost_writes += 1;
        error.maybe_done()
    }

    /// Waits until the server takes requests again.
    async fn wait_for_pause(&self, deadline: Moment) -> Result<()> {
        loop {
            let paused_until = self.state.lock().paused_until;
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
    fn note(&self, head: &Head, sent: Moment) {
        let mut state = self.state.lock();
        // Other responses may come from a proxy, which has a clock of its own.
        if let (Some(date), 200..300 | 404) = (head.date, head.status) {
            state.clock.note(date, sent, now());
        }
        if head.status == 429 || head.status >= 500 && head.retry_after.is_some() {
            let pause = head.retry_after.unwrap_or_default().clamp(MIN_PAUSE, MAX_PAUSE);
            state.paused_until = state.paused_until.max(Some(now() + pause));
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
        Connection::open(self.cluster.dial(deadline.min(now() + self.connect_timeout))).await
    }

    async fn connection(&self, deadline: Moment) -> Result<Connection> {
        loop {
            let idle = self.state.lock().idle.pop();
            let Some((mut connection, used)) = idle else { return self.open(deadline).await };
            if now() < used + MAX_IDLE && connection.is_usable().await {
                return Ok(connection);
            }
        }
    }

    async fn exchange(&self, call: &Call, deadline: Moment) -> Result<(Head, Reply)> {
        let (mut connection, sent) = (self.connection(deadline).await?, now());
        let request = self.encode(call)?;
        let response = timeout_at(deadline, async {
            let head = connection.send(&request).await?;
            Ok((head, connection.read_body().await?))
        });
        let (head, body) =
            response.await.unwrap_or_else(|_| Err(self.silent())).map_err(|error| {
                // What has broken or silenced this connection has probably hit the idle ones too.
                self.close();
                self.lost(call, error)
            })?;
        self.note(&head, sent);
        let mut state = self.state.lock();
        if !head.closes && head.status != 401 && state.idle.len() < MAX_CONNECTIONS {
            state.idle.push((connection, now()));
        }
        let (status, body) = (head.status, serde_json::from_slice(&body).unwrap_or_default());
        Ok((head, Reply { status, body, sent }))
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
        let body = call.body.as_ref().map(Value::to_string).unwrap_or_default();
        if !body.is_empty() {
            let length = body.len();
            let _ = write!(text, "Content-Type: application/{format}\r\n");
            let _ = write!(text, "Content-Length: {length}\r\n");
        }
        Ok((text + "\r\n" + &body).into_bytes())
    }
}
