//! One connection that is opened when it is needed. Its task on the engine writes calls in the order
//! in which they came, and minds their deadlines, so that a caller needs no runtime.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Sleep, sleep_until};

use super::answers::{Reply, read_message};
use super::connection::Connection;
use super::database::Database;
use super::grants::Grants;
use super::opening::{self, Terms, silent};
use super::refusal;
use super::statements::Call;
use super::wire::{Message, Row, ServerError};
use crate::backend::{Scope, Signal, SignalSink};
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::sync::Mutex;
use crate::process::background::caught;
use crate::process::engine;

/// So many calls are written before the first is answered. The others can still be taken back.
const AT_ONCE: usize = 32;
/// A connection is given up if it owes an answer, and says nothing for this long. No call waits
/// longer than 500 ms for a row.
const SILENCE: Duration = Duration::from_secs(2);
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
    pub(super) sink: SignalSink,
    pub(super) grants: Grants,
    /// What the last connection that listens has found out when it was opened.
    pub(super) report: Mutex<String>,
}

/// Why a call has no reply.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) error: Error,
    /// Whether the server has ended the call, as a rule because a row stayed locked. Then nothing was
    /// done.
    pub(super) timed_out: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, timed_out: false }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

pub(super) type Outcome = std::result::Result<Reply, Failure>;

/// A call that was given to a link. If this is dropped before the call is written, it never is.
pub(super) struct Pending(oneshot::Receiver<Outcome>);

impl Pending {
    /// Waits for the outcome, which comes by the call's deadline. It is cancel-safe.
    pub(super) async fn outcome(&mut self) -> Outcome {
        let dropped = |_| Err(Error::unavailable("the request was dropped").maybe_done().into());
        (&mut self.0).await.unwrap_or_else(dropped)
    }
}

struct Request {
    /// Without a call, it only waits for the connection.
    call: Option<Call>,
    deadline: Moment,
    /// `None` when the caller has its outcome.
    caller: Option<oneshot::Sender<Outcome>>,
}

impl Request {
    fn end(&mut self, outcome: Outcome) {
        // The caller may have gone.
        let _ = self.caller.take().map(|caller| caller.send(outcome));
    }

    fn is_wanted(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| !caller.is_closed())
    }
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
        let (caller, outcome) = oneshot::channel();
        let request = Request { call: call.into(), deadline, caller: Some(caller) };
        if let Err(mpsc::error::SendError(Some(mut request))) =
            self.task.get_or_init(|| self.start()).send(Some(request))
        {
            request.end(Err(Error::closed().into()));
        }
        Pending(outcome)
    }

    fn start(&self) -> mpsc::UnboundedSender<Option<Request>> {
        let (sender, requests) = mpsc::unbounded_channel();
        let (common, listens) = (self.common.clone(), self.listens);
        engine::spawn(async move {
            let queue = Queue::new(requests);
            Task { common, listens, queue, last_failure: None, was_lost: false }.run().await;
        });
        sender
    }

    /// Fails every call from here on, and closes the connection.
    pub(super) fn close(&self) {
        // The task may have ended already.
        let _ = self.task.get_or_init(|| mpsc::unbounded_channel().0).send(None);
    }
}

/// The calls of a link that have no answer yet.
struct Queue {
    arriving: mpsc::UnboundedReceiver<Option<Request>>,
    unsent: VecDeque<Request>,
    sent: VecDeque<Request>,
    /// No deadline is earlier. The timer is set only when this falls, and so seldom.
    wake_at: Moment,
    timer: Pin<Box<Sleep>>,
    is_closed: bool,
}

impl Queue {
    fn new(arriving: mpsc::UnboundedReceiver<Option<Request>>) -> Self {
        let wake_at = Moment::now();
        let timer = Box::pin(sleep_until(wake_at.for_timer()));
        Self {
            arriving,
            unsent: VecDeque::new(),
            sent: VecDeque::new(),
            wake_at,
            timer,
            is_closed: false,
        }
    }

    /// Waits until a call has arrived, the link is closed, or the timer is due: then it returns
    /// true, and has failed the calls that are late. It is cancel-safe.
    async fn turn(&mut self, late: impl Fn() -> Error) -> bool {
        tokio::select! {
            biased;
            () = &mut self.timer => {}
            request = self.arriving.recv() => {
                match request.flatten() {
                    Some(request) => {
                        self.wake_by(request.deadline);
                        self.unsent.push_back(request);
                    }
                    None => self.is_closed = true,
                }
                return false;
            }
        }
        let now = Moment::now();
        let is_late = |request: &&mut Request| request.deadline <= now;
        self.sent
            .iter_mut()
            .filter(is_late)
            .for_each(|sent| sent.end(Err(late().maybe_done().into())));
        self.unsent.iter_mut().filter(is_late).for_each(|unsent| unsent.end(Err(late().into())));
        self.unsent.retain(Request::is_wanted);
        let awaited = self.sent.iter().chain(&self.unsent).filter(|request| request.is_wanted());
        self.wake_at = awaited.map(|request| request.deadline).fold(now + IDLE, Moment::min);
        self.timer.as_mut().reset(self.wake_at.for_timer());
        true
    }

    fn wake_by(&mut self, at: Moment) {
        if at < self.wake_at {
            self.wake_at = at;
            self.timer.as_mut().reset(at.for_timer());
        }
    }

    fn fail_unsent(&mut self, error: &Error) {
        self.unsent.drain(..).for_each(|mut request| request.end(Err(error.clone().into())));
    }

    fn fail_sent(&mut self, error: &Error) {
        self.sent
            .drain(..)
            .for_each(|mut request| request.end(Err(error.clone().maybe_done().into())));
    }

    /// Writes as many calls as the connection may have under way.
    fn write(&mut self, connection: &mut Connection, terms: &Terms) {
        // A pooler may give the next call to another session, where it could overtake.
        let most = if terms.pooled { 1 } else { AT_ONCE };
        while self.sent.len() < most
            && let Some(mut request) = self.unsent.pop_front()
        {
            match request.call.take().filter(|_| request.is_wanted()) {
                Some(call) => {
                    call.write(terms, &mut connection.output);
                    self.sent.push_back(request);
                }
                None => request.end(Ok(Reply { rows: Vec::new(), push: terms.push })),
            }
        }
    }
}

struct Task {
    common: Arc<Common>,
    listens: bool,
    queue: Queue,
    /// Why the last try to connect has failed, when the next may begin, and the pause between them.
    last_failure: Option<(Error, Moment, Duration)>,
    /// Whether the last connection broke.
    was_lost: bool,
}

impl Task {
    async fn run(mut self) {
        while !self.queue.is_closed {
            if self.queue.unsent.is_empty() {
                self.queue.turn(Error::closed).await;
            } else if let Err(panic) = caught(self.connect_and_serve()).await {
                self.queue.fail_sent(&panic);
                self.queue.fail_unsent(&panic);
            }
        }
        self.queue.arriving.close();
        self.queue.fail_sent(&Error::closed());
        while let Ok(request) = self.queue.arriving.try_recv() {
            self.queue.unsent.extend(request);
        }
        self.queue.fail_unsent(&Error::closed());
    }

    async fn connect_and_serve(&mut self) {
        let (mut connection, terms) = match self.connect().await {
            Ok(opened) => opened,
            Err(error) => {
                let before = self.last_failure.take();
                let pause = before.map_or(PAUSES.0, |(.., pause)| (pause * 2).min(PAUSES.1));
                self.queue.fail_unsent(&error);
                self.last_failure = Some((error, Moment::now() + pause, pause));
                return;
            }
        };
        self.last_failure = None;
        if self.listens {
            terms.report.clone_into(&mut self.common.report.lock());
        }
        if std::mem::take(&mut self.was_lost) {
            self.suspect();
        }
        match self.serve(&mut connection, &terms).await {
            Ok(()) => connection.close(),
            Err(error) => {
                drop(connection);
                tracing::debug!("a connection has ended: {error}");
                self.queue.fail_sent(&error);
                self.was_lost = true;
                self.suspect();
            }
        }
    }

    /// Has leases confirmed and waiters polled: messages may be lost, and the server may have crashed.
    fn suspect(&self) {
        if self.listens {
            (self.common.sink)(Signal::Suspect(Scope::All));
        }
    }

    async fn connect(&mut self) -> Result<(Connection, Terms)> {
        let (common, listens, last) = (&self.common, self.listens, self.last_failure.as_ref());
        let mut opening = pin!(async {
            if let Some((_, again, _)) = last {
                sleep_until(again.for_timer()).await;
            }
            opening::open(&common.database, listens, Moment::now() + common.connect_timeout).await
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
        while !self.queue.is_closed {
            let was_idle = self.queue.sent.is_empty();
            self.queue.write(connection, terms);
            if was_idle && !self.queue.sent.is_empty() {
                quiet_since = Moment::now();
            }
            if !self.queue.sent.is_empty() {
                self.queue.wake_by(quiet_since + SILENCE);
            }
            tokio::select! {
                biased;
                message = connection.next() => match message {
                    Ok(Message::Ready) => {
                        self.answered(std::mem::take(&mut answer), &server, terms.push)?;
                        quiet_since = Moment::now();
                    }
                    Ok(Message::Row(row)) => answer.rows.push(row),
                    Ok(Message::Error(error)) => answer.error = Some(error),
                    Ok(Message::Notification(text)) => self.notified(&text),
                    Ok(_) => {}
                    // The server may have said why it ends the session.
                    Err(error) => {
                        let why = answer.error.map(|why| refusal::read(&server, &why));
                        return Err(why.filter(Error::is_retryable).unwrap_or(error).may_pass());
                    }
                },
                is_due = self.queue.turn(|| silent(&server)) => {
                    let (quiet, owes) = (Moment::now().since(quiet_since), !self.queue.sent.is_empty());
                    if is_due && owes && quiet >= SILENCE {
                        return Err(silent(&server));
                    }
                    if is_due && !owes && quiet >= IDLE && !(self.listens && self.common.grants.any()) {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Ends the oldest call. An error says that the connection is of no more use.
    fn answered(&mut self, answer: Partial, server: &str, push: bool) -> Result<()> {
        let mut request = self.queue.sent.pop_front().ok_or_else(|| {
            Error::unavailable(format!("{server} sent an answer without a request"))
        })?;
        let Some(refused) = answer.error else {
            request.end(Ok(Reply { rows: answer.rows, push }));
            return Ok(());
        };
        let (error, timed_out) =
            (refusal::read(server, &refused), refusal::TIME_OUTS.contains(&&*refused.code));
        request.end(Err(Failure { error: error.clone(), timed_out }));
        if refusal::ends_connection(&refused) { Err(error.may_pass()) } else { Ok(()) }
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
}
