//! A connection that is opened on demand. Its task writes the calls in order, and enforces their
//! deadlines.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::mpsc;

use super::connection::{Connection, silent};
use super::database::Database;
use super::grants::Grants;
use super::opening::{self, ConnectionInfo};
use super::queue::{
    Failure, MAX_IN_FLIGHT, MAX_ON_SPARE, Pending, Queue, QueuedCall, WaitingSince,
};
use super::replies::{Notification, Reply, read_message};
use super::spare::SpareStatus;
use super::statements::{Call, CommandBuilder};
use super::wire::{Message, Row, ServerError};
use super::{errors, replacement};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::credentials::CredentialCache;
use crate::base::error::{Error, Result};
use crate::base::log::log;
use crate::base::panics::caught;
use crate::base::sync::Mutex;
use crate::protocol::tasks::{now, signal, sleep_until, spawn};
use crate::protocol::{Claim, Granted, Scope, Signal};

/// A connection that owes a response is given up after the response timeout, but not before this
/// time: a call waits up to 500 ms for a row.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection without calls and leases is closed after this time: a server has few, and each one
/// that listens is woken by every message.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a pooled connection queues its waiters under one client id.
///
/// Such a connection can outlive a crash of the server, which may bring back a waiter that had left
/// the queue. Nothing polls for that waiter, so it blocks the lock for as long as its id has
/// heartbeats. The real waiters move to the new id with their next poll.
const POOLED_ID_LIFETIME: Duration = Duration::from_secs(10);
/// The minimum and maximum pause between connection attempts. Each failed one is in the server's
/// log.
const RECONNECT_PAUSES: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(400));

/// What the links of a client share.
pub(super) struct LinkContext {
    pub(super) database: Arc<Database>,
    pub(super) credentials: Option<Arc<CredentialCache>>,
    pub(super) prefix: String,
    pub(super) connect_timeout: Duration,
    pub(super) response_timeout: Duration,
    pub(super) grants: Grants,
    /// The server facts for `fencelock doctor`, from the last listening connection.
    pub(super) report: Mutex<String>,
    pub(super) spare_status: SpareStatus,
}

/// The handle of a connection's task. Sending `None` closes the link.
pub(super) struct Link {
    context: Arc<LinkContext>,
    listens: bool,
    waiting_since: WaitingSince,
    is_open: Arc<AtomicBool>,
    task: OnceLock<mpsc::UnboundedSender<Option<QueuedCall>>>,
}

impl Link {
    /// Creates a link without connecting. Only a link that `listens` sends signals.
    pub(super) fn new(context: Arc<LinkContext>, listens: bool) -> Self {
        let (waiting_since, is_open) = (WaitingSince::default(), Arc::default());
        Self { context, listens, waiting_since, is_open, task: OnceLock::new() }
    }

    pub(super) fn is_main(&self) -> bool {
        self.listens
    }

    /// Whether the link has a connection that is not known to be broken.
    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// For how long the call that the link answers next has waited.
    pub(super) fn longest_wait(&self) -> Duration {
        self.waiting_since.lock().map_or(Duration::ZERO, |since| now().since(since))
    }

    /// Queues a call without waiting. With `None`, nothing is sent, and the call completes once the
    /// link is connected.
    pub(super) fn send(&self, call: impl Into<Option<Call>>, deadline: Moment) -> Pending {
        let (request, pending) = QueuedCall::new(call.into(), deadline);
        if let Err(mpsc::error::SendError(Some(mut request))) =
            self.task.get_or_init(|| self.start()).send(Some(request))
        {
            request.complete(Err(Error::closed().into()));
        }
        pending
    }

    fn start(&self) -> mpsc::UnboundedSender<Option<QueuedCall>> {
        let (sender, requests) = mpsc::unbounded_channel();
        let (context, listens) = (self.context.clone(), self.listens);
        let (waiting_since, is_open) = (self.waiting_since.clone(), self.is_open.clone());
        spawn(async move {
            let limit = if listens { MAX_IN_FLIGHT } else { MAX_ON_SPARE };
            let queue = Queue::new(requests, waiting_since, limit);
            Task {
                context,
                listens,
                queue,
                is_open,
                last_failure: None,
                has_broken: false,
                abandoned: None,
                replacement: None,
            }
            .run()
            .await;
        });
        sender
    }

    /// Fails every call from here on, and closes the connection.
    pub(super) async fn close(&self) {
        let task = self.task.get_or_init(|| mpsc::unbounded_channel().0);
        if task.send(None).is_ok() {
            task.closed().await;
        }
    }
}

struct Task {
    context: Arc<LinkContext>,
    listens: bool,
    queue: Queue,
    is_open: Arc<AtomicBool>,
    /// The last connection error, when the next attempt may begin, and the current pause.
    last_failure: Option<(Error, Moment, Duration)>,
    /// Whether the last connection broke.
    has_broken: bool,
    /// The server session of a broken connection, which is terminated as the server may not have
    /// noticed.
    abandoned: Option<String>,
    /// The next connection, if it was opened while the current one was silent.
    replacement: Option<(Connection, ConnectionInfo)>,
}

impl Task {
    async fn run(mut self) {
        while !self.queue.is_closed {
            // Reconnect for a holder, which has to reclaim its lease after a crash even if it never
            // renews.
            let reconnects = self.replacement.is_some() || self.has_broken && self.has_holders();
            if self.queue.unsent.is_empty() && !reconnects {
                self.queue.next_event(Error::closed).await;
            } else if let Err(panic) = caught(self.connect_and_serve()).await {
                self.queue.fail_sent(&panic);
                self.queue.fail_unsent(&panic);
            }
        }
        self.queue.close();
    }

    async fn connect_and_serve(&mut self) {
        let begun = now();
        let (mut connection, mut info) = match self.connect().await {
            Ok(opened) => opened,
            Err(error) => {
                if !self.listens && !self.queue.is_closed {
                    self.context.spare_status.note_failure(begun, &error);
                }
                self.queue.fail_unsent(&error);
                return self.pause(error);
            }
        };
        let opened = now();
        self.context.spare_status.note_opened(opened);
        if self.listens {
            info.report.clone_into(&mut self.context.report.lock());
        }
        if std::mem::take(&mut self.has_broken) {
            signal(Signal::Reconnected);
            self.signal_suspect();
        }
        // End the abandoned session on the server. Keep `_ending` alive although nothing awaits it:
        // a call is written only while its `Pending` exists.
        let _ending = self.abandoned.take().map(|session| {
            let (request, pending) =
                QueuedCall::new(Some(Call::end_session(session)), opened + IDLE_TIMEOUT);
            self.queue.unsent.push_front(request);
            pending
        });
        self.is_open.store(true, Ordering::Relaxed);
        let served = self.serve(&mut connection, &mut info).await;
        self.is_open.store(false, Ordering::Relaxed);
        // Reset the backoff only if the connection lasted, or reconnects could spin.
        self.last_failure.take_if(|_| now().since(opened) > RECONNECT_PAUSES.1);
        match served {
            Ok(()) => connection.close(),
            Err(error) => {
                drop(connection);
                log!(debug, "a connection has ended: {error}");
                self.queue.fail_sent(&error);
                self.pause(error);
                (self.has_broken, self.abandoned) = (true, info.session);
                self.signal_suspect();
            }
        }
    }

    /// Whether leases rely on this link for the notification of their end.
    fn has_holders(&self) -> bool {
        self.listens && self.context.grants.any()
    }

    /// Delays the next connection attempt, with exponential backoff.
    fn pause(&mut self, error: Error) {
        let before = self.last_failure.take();
        let pause = before.map_or(Duration::ZERO, |(.., pause)| {
            (pause * 2).clamp(RECONNECT_PAUSES.0, RECONNECT_PAUSES.1)
        });
        self.last_failure = Some((error, now() + pause, pause));
    }

    /// Signals that notifications may be lost and the server may have crashed, so that leases are
    /// renewed and waiters poll.
    fn signal_suspect(&self) {
        if self.listens {
            signal(Signal::Suspect(Scope::All));
        }
    }

    async fn connect(&mut self) -> Result<(Connection, ConnectionInfo)> {
        if let Some(opened) = self.replacement.take() {
            return Ok(opened);
        }
        let (context, listens, last) = (&self.context, self.listens, self.last_failure.as_ref());
        let mut opening = pin!(async {
            if let Some((_, retry_at, _)) = last.filter(|(.., pause)| !pause.is_zero()) {
                sleep_until(*retry_at).await;
            }
            opening::open(context, listens).await
        });
        let late = || last.map_or_else(|| silent(&context.database), |(error, ..)| error.clone());
        while !self.queue.is_closed {
            tokio::select! {
                biased;
                opened = &mut opening => return opened,
                _ = self.queue.next_event(late) => {}
            }
        }
        Err(Error::closed())
    }

    /// Serves calls until the link is closed or idle. Returns an error if the connection is lost.
    async fn serve(
        &mut self,
        connection: &mut Connection,
        info: &mut ConnectionInfo,
    ) -> Result<()> {
        let (server, mut reply) = (connection.server.clone(), PartialReply::default());
        // The time of the last reply, or of the first call after an idle period.
        let mut quiet_since = now();
        let (context, listens) = (self.context.clone(), self.listens);
        let timeout = context.response_timeout.max(MIN_TIMEOUT);
        let mut replacing: Option<Boxed<'_, (Connection, ConnectionInfo)>> = None;
        let mut id_expires = now() + POOLED_ID_LIFETIME;
        while !self.queue.is_closed {
            if info.pooled && now() >= id_expires {
                info.client = context.database.random_id()?;
                id_expires = now() + POOLED_ID_LIFETIME;
            }
            let was_idle = self.queue.sent.is_empty();
            self.queue.write(&mut connection.output, info);
            connection.set_needs_reset(self.queue.needs_reset());
            if was_idle && !self.queue.sent.is_empty() {
                quiet_since = now();
            }
            // The next step if the connection stays silent: open a replacement, or give up.
            let alarm = self.queue.sent.front().map(|oldest| {
                let delay = replacement::delay(oldest.deadline.since(quiet_since).min(timeout));
                quiet_since + if replacing.is_none() { delay } else { timeout }
            });
            if let Some(alarm) = alarm {
                self.queue.schedule_wakeup(alarm);
            }
            tokio::select! {
                biased;
                message = connection.next() => match message {
                    Ok(end @ (Message::Ready | Message::Committed)) => {
                        let mut reply = std::mem::take(&mut reply);
                        reply.is_in_block &= end == Message::Ready;
                        self.handle_reply(reply, &server, info)?;
                        (quiet_since, replacing) = (now(), None);
                    }
                    Ok(Message::Begun) => reply.is_in_block = true,
                    Ok(Message::Row(row)) => reply.rows.push(row),
                    Ok(Message::Error(error)) => reply.error = Some(error),
                    // Ignore notifications unless we subscribed (`push`): another client may have
                    // left a pooled session listening.
                    Ok(Message::Notification(text)) if info.push => self.handle_notification(&text),
                    Ok(_) => {}
                    // Prefer the error that the server may have sent before it ended the session.
                    Err(error) => {
                        let why = reply.error.map(|why| errors::read(&server, &why));
                        return Err(why.filter(Error::is_retryable).unwrap_or(error).retryable());
                    }
                },
                Some(opened) = async { Some(replacing.as_mut()?.await) } => {
                    self.replacement = Some(opened);
                    return Err(silent(&server));
                }
                is_due = self.queue.next_event(|| silent(&server)) => match alarm {
                    _ if !is_due => {}
                    Some(alarm) if now() < alarm => {}
                    Some(_) if replacing.is_some() => return Err(silent(&server)),
                    Some(_) => {
                        let session = info.session.as_deref();
                        replacing = Some(Box::pin(replacement::open(&context, listens, session)));
                    }
                    None if now().since(quiet_since) >= IDLE_TIMEOUT && !self.has_holders() => break,
                    None => {}
                },
            }
        }
        Ok(())
    }

    /// Completes the oldest call. Returns an error if the connection has to be replaced.
    fn handle_reply(
        &mut self,
        reply: PartialReply,
        server: &str,
        info: &ConnectionInfo,
    ) -> Result<()> {
        let mut request = self.queue.sent.pop_front().ok_or_else(|| {
            Error::unavailable(format!("{server} sent an answer without a request"))
        })?;
        let Some(refused) = reply.error else {
            let reply = Reply { rows: reply.rows, push: info.push };
            self.queue.group_commit.handle_reply(request, reply);
            return Ok(());
        };
        let (error, timed_out) =
            (errors::read(server, &refused), errors::TIMEOUTS.contains(&&*refused.code));
        request.complete(Err(Failure { error: error.clone(), timed_out }));
        self.queue.group_commit.handle_error(request.commit, &error);
        if info.pooled {
            // After an error, the server skips the rest of the batch.
            self.queue.resend();
        }
        if reply.is_in_block || errors::ends_connection(&refused) {
            Err(error.retryable())
        } else {
            Ok(())
        }
    }

    fn handle_notification(&mut self, text: &str) {
        match read_message(text, &self.context.prefix) {
            Some(Notification::Signal(message)) => {
                if let Signal::Ended { token, .. } = &message {
                    self.context.grants.end(token);
                }
                signal(message);
            }
            Some(Notification::Granted { claim, grant, needs_confirmation }) => {
                self.context.grants.note(claim.token, grant, claim.ttl());
                if needs_confirmation {
                    self.confirm_grant(Arc::new(claim), grant);
                } else {
                    signal(granted(&claim, grant));
                }
            }
            None => {}
        }
    }

    /// Reports a grant once a poll of its claim has made it durable. The releaser's commit proves
    /// nothing: it may be deferred, or its session was ended while it waited for the replica.
    fn confirm_grant(&mut self, claim: Arc<Claim>, grant: Granted) {
        let commands = CommandBuilder { prefix: self.context.prefix.clone() };
        let poll = commands.poll(std::slice::from_ref(&claim));
        let (request, mut pending) =
            QueuedCall::new(Some(poll), now() + self.context.response_timeout);
        self.queue.push(request);
        spawn(async move {
            let reply = pending.outcome().await;
            let is_held =
                reply.is_ok_and(|it| it.text() == format!("{} {}", grant.fence, grant.slot));
            let poll_again = || Signal::Poll(Scope::Lock(claim.name.to_string()));
            signal(if is_held { granted(&claim, grant) } else { poll_again() });
        });
    }
}

fn granted(claim: &Claim, grant: Granted) -> Signal {
    Signal::Granted { name: claim.name.to_string(), token: claim.token, grant }
}

/// The part of a reply that has arrived so far.
#[derive(Default)]
struct PartialReply {
    rows: Vec<Row>,
    error: Option<ServerError>,
    /// True between `BEGIN` and `COMMIT` in a batch. An error there leaves the transaction open.
    is_in_block: bool,
}
