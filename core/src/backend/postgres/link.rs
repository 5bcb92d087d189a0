//! One connection that is opened when it is needed. Its task on the engine writes calls in the order
//! in which they came, and minds their deadlines, so that a caller needs no runtime.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::sleep_until;

use super::answers::{Reply, read_message};
use super::connection::{Connection, silent};
use super::database::Database;
use super::grants::Grants;
use super::opening::{self, Terms};
use super::queue::{Failure, Pending, Queue, Request};
use super::statements::Call;
use super::wire::{Message, Row, ServerError};
use super::{refusal, replacement};
use crate::backend::{Scope, Signal, SignalSink};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::sync::Mutex;
use crate::process::background::caught;
use crate::process::engine;

/// A connection that owes a response is given up after the response timeout, but not before this
/// time: a call waits up to 500 ms for a row.
const SHORTEST_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection without calls and leases is closed after this time: a server has few, and each one
/// that listens is woken by every message.
const IDLE: Duration = Duration::from_secs(60);
/// The least and the most time between two tries to connect. Each fills the server's log.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(400));

/// What the links of a client share.
pub(super) struct Common {
    pub(super) database: Arc<Database>,
    pub(super) prefix: String,
    pub(super) connect_timeout: Duration,
    pub(super) response_timeout: Duration,
    pub(super) sink: SignalSink,
    pub(super) grants: Grants,
    /// What the last connection that listens has found out when it was opened.
    pub(super) report: Mutex<String>,
}

/// The way to a connection's task. `None` closes the link.
pub(super) struct Link {
    common: Arc<Common>,
    listens: bool,
    task: OnceLock<mpsc::UnboundedSender<Option<Request>>>,
}

impl Link {
    /// Only a link that `listens` sends signals.
    pub(super) fn new(common: Arc<Common>, listens: bool) -> Self {
        Self { common, listens, task: OnceLock::new() }
    }

    /// Puts a call behind all earlier ones, at once and from any thread.
    pub(super) fn send(&self, call: impl Into<Option<Call>>, deadline: Moment) -> Pending {
        let (request, pending) = Request::new(call.into(), deadline);
        if let Err(mpsc::error::SendError(Some(mut request))) =
            self.task.get_or_init(|| self.start()).send(Some(request))
        {
            request.end(Err(Error::closed().into()));
        }
        pending
    }

    fn start(&self) -> mpsc::UnboundedSender<Option<Request>> {
        let (sender, requests) = mpsc::unbounded_channel();
        let (common, listens) = (self.common.clone(), self.listens);
        engine::spawn(async move {
            let queue = Queue::new(requests);
            Task {
                common,
                listens,
                queue,
                last_failure: None,
                was_lost: false,
                abandoned: None,
                replacement: None,
            }
            .run()
            .await;
        });
        sender
    }

    /// Fails every call from here on, and closes the connection.
    pub(super) fn close(&self) {
        // The task may have ended already.
        let _ = self.task.get_or_init(|| mpsc::unbounded_channel().0).send(None);
    }
}

struct Task {
    common: Arc<Common>,
    listens: bool,
    queue: Queue,
    /// Why the last connection or try has failed, when the next may begin, and the pause between them.
    last_failure: Option<(Error, Moment, Duration)>,
    /// Whether the last connection broke.
    was_lost: bool,
    /// The session of the last connection, if that broke: the server may not have noticed.
    abandoned: Option<String>,
    /// The next connection, if it was opened while the last one was silent.
    replacement: Option<(Connection, Terms)>,
}

impl Task {
    async fn run(mut self) {
        while !self.queue.is_closed {
            // A holder has to claim its lease back after a crash, also if it never renews it.
            let reconnects = self.replacement.is_some() || self.was_lost && self.has_holders();
            if self.queue.unsent.is_empty() && !reconnects {
                self.queue.turn(Error::closed).await;
            } else if let Err(panic) = caught(self.connect_and_serve()).await {
                self.queue.fail_sent(&panic);
                self.queue.fail_unsent(&panic);
            }
        }
        self.queue.close();
    }

    async fn connect_and_serve(&mut self) {
        let (mut connection, terms) = match self.connect().await {
            Ok(opened) => opened,
            Err(error) => {
                self.queue.fail_unsent(&error);
                return self.pause(error);
            }
        };
        let opened = Moment::now();
        if self.listens {
            terms.report.clone_into(&mut self.common.report.lock());
        }
        if std::mem::take(&mut self.was_lost) {
            (self.common.sink)(Signal::Reconnected);
            self.suspect();
        }
        // Nobody waits for its outcome, but a call is written only while somebody could.
        let _ending = self.abandoned.take().map(|session| {
            let (request, pending) = Request::new(Some(Call::end_session(session)), opened + IDLE);
            self.queue.unsent.push_front(request);
            pending
        });
        let served = self.serve(&mut connection, &terms).await;
        // A server that ends each connection at once is not to be asked ever faster.
        self.last_failure.take_if(|_| Moment::now().since(opened) > PAUSES.1);
        match served {
            Ok(()) => connection.close(),
            Err(error) => {
                drop(connection);
                tracing::debug!("a connection has ended: {error}");
                self.queue.fail_sent(&error);
                self.pause(error);
                (self.was_lost, self.abandoned) = (true, terms.session);
                self.suspect();
            }
        }
    }

    /// Whether leases rely on this link to hear of their end.
    fn has_holders(&self) -> bool {
        self.listens && self.common.grants.any()
    }

    /// Puts the next try to connect off, a little longer each time.
    fn pause(&mut self, error: Error) {
        let before = self.last_failure.take();
        let pause =
            before.map_or(Duration::ZERO, |(.., pause)| (pause * 2).clamp(PAUSES.0, PAUSES.1));
        self.last_failure = Some((error, Moment::now() + pause, pause));
    }

    /// Has leases confirmed and waiters polled: messages may be lost, and the server may have crashed.
    fn suspect(&self) {
        if self.listens {
            (self.common.sink)(Signal::Suspect(Scope::All));
        }
    }

    async fn connect(&mut self) -> Result<(Connection, Terms)> {
        if let Some(opened) = self.replacement.take() {
            return Ok(opened);
        }
        let (common, listens, last) = (&self.common, self.listens, self.last_failure.as_ref());
        let mut opening = pin!(async {
            if let Some((_, again, _)) = last.filter(|(.., pause)| !pause.is_zero()) {
                sleep_until(again.for_timer()).await;
            }
            opening::open(common, listens).await
        });
        let late = || last.map_or_else(|| silent(&common.database), |(error, ..)| error.clone());
        while !self.queue.is_closed {
            tokio::select! {
                biased;
                opened = &mut opening => return opened,
                _ = self.queue.turn(late) => {}
            }
        }
        Err(Error::closed())
    }

    /// Serves calls until the link is closed or idle. An error says that the connection is lost.
    async fn serve(&mut self, connection: &mut Connection, terms: &Terms) -> Result<()> {
        let (server, mut answer) = (connection.server.clone(), Partial::default());
        // The last call was answered then, or the present one has waited since.
        let mut quiet_since = Moment::now();
        let (common, listens) = (self.common.clone(), self.listens);
        let timeout = common.response_timeout.max(SHORTEST_TIMEOUT);
        let mut replacing: Option<Boxed<'_, (Connection, Terms)>> = None;
        while !self.queue.is_closed {
            let was_idle = self.queue.sent.is_empty();
            self.queue.write(&mut connection.output, terms);
            if was_idle && !self.queue.sent.is_empty() {
                quiet_since = Moment::now();
            }
            // The next step if the connection stays silent: open a replacement, or give up.
            let alarm = self.queue.sent.front().map(|oldest| {
                let delay = replacement::delay(oldest.deadline.since(quiet_since).min(timeout));
                quiet_since + if replacing.is_none() { delay } else { timeout }
            });
            if let Some(alarm) = alarm {
                self.queue.wake_by(alarm);
            }
            tokio::select! {
                biased;
                message = connection.next() => match message {
                    Ok(end @ (Message::Ready | Message::Committed)) => {
                        let mut answer = std::mem::take(&mut answer);
                        answer.is_in_block &= end == Message::Ready;
                        self.answered(answer, &server, terms)?;
                        (quiet_since, replacing) = (Moment::now(), None);
                    }
                    Ok(Message::Begun) => answer.is_in_block = true,
                    Ok(Message::Row(row)) => answer.rows.push(row),
                    Ok(Message::Error(error)) => answer.error = Some(error),
                    // A shared session may have been left listening by another client.
                    Ok(Message::Notification(text)) if terms.push => self.notified(&text),
                    Ok(_) => {}
                    // The server may have said why it ends the session.
                    Err(error) => {
                        let why = answer.error.map(|why| refusal::read(&server, &why));
                        return Err(why.filter(Error::is_retryable).unwrap_or(error).may_pass());
                    }
                },
                Some(opened) = async { Some(replacing.as_mut()?.await) } => {
                    self.replacement = Some(opened);
                    return Err(silent(&server));
                }
                is_due = self.queue.turn(|| silent(&server)) => match alarm {
                    _ if !is_due => {}
                    Some(alarm) if Moment::now() < alarm => {}
                    Some(_) if replacing.is_some() => return Err(silent(&server)),
                    Some(_) => {
                        let session = terms.session.as_deref();
                        replacing = Some(Box::pin(replacement::open(&common, listens, session)));
                    }
                    None if Moment::now().since(quiet_since) >= IDLE && !self.has_holders() => break,
                    None => {}
                },
            }
        }
        Ok(())
    }

    /// Ends the oldest call. An error says that the connection is of no more use.
    fn answered(&mut self, answer: Partial, server: &str, terms: &Terms) -> Result<()> {
        let mut request = self.queue.sent.pop_front().ok_or_else(|| {
            Error::unavailable(format!("{server} sent an answer without a request"))
        })?;
        let Some(refused) = answer.error else {
            request.end(Ok(Reply { rows: answer.rows, push: terms.push }));
            return Ok(());
        };
        let (error, timed_out) =
            (refusal::read(server, &refused), refusal::TIME_OUTS.contains(&&*refused.code));
        request.end(Err(Failure { error: error.clone(), timed_out }));
        if terms.pooled {
            // After an error, the server skips the rest of the batch.
            self.queue.resend();
        }
        if answer.is_in_block || refusal::ends_connection(&refused) {
            Err(error.may_pass())
        } else {
            Ok(())
        }
    }

    fn notified(&self, text: &str) {
        let Some((signal, ttl)) = read_message(text, &self.common.prefix) else { return };
        match &signal {
            Signal::Granted { token, grant, .. } => self.common.grants.note(*token, *grant, ttl),
            Signal::Ended { token, .. } => drop(self.common.grants.take(token)),
            _ => {}
        }
        (self.common.sink)(signal);
    }
}

/// What has arrived of an answer.
#[derive(Default)]
struct Partial {
    rows: Vec<Row>,
    error: Option<ServerError>,
    /// True between `BEGIN` and `COMMIT` in a batch. An error there leaves the transaction open.
    is_in_block: bool,
}
