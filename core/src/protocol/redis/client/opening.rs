//! Opens a server's shared connection: connects, logs in, subscribes to grant messages, and tests
//! that they arrive, and that all locks are on one server. If the server refuses RESP3, messages use
//! a second connection.

use super::pause::no_history_error;
use super::servers::{
    Connection, HelloHangUp, Link, NameProof, Sent, Server, ServerEvent, Servers, Spare,
    is_same_server,
};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::{ConnectionId, ServerId};
use crate::base::log::log;
use crate::protocol::ENGINE;
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::{Times, broken};
use crate::protocol::redis::errors::is_out_of_memory;
use crate::protocol::redis::protocol::{PushMode, channel};
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::watermark::{PROOF_TAGS, WatermarkScope, proof_commands};

/// The script that tests whether a message from a script reaches this client.
const TEST_SCRIPT: &str = include_str!("../lua/hears.lua");

/// The state of a server whose shared connection is being opened.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Opening {
    requests: ConnectionId,
    /// The second connection, for messages, which RESP2 needs.
    messages: Option<ConnectionId>,
    resp2: bool,
    deadline: Moment,
    /// Whether the server was open before.
    is_reconnect: bool,
    /// Whether an earlier try of this reconnect has failed.
    is_second_try: bool,
    /// The number of outstanding replies.
    left: usize,
    /// Whether the subscription has a reply. Each channel gets one, and only the first counts.
    is_subscribed: bool,
    /// Whether `INFO` was sent, and with RESP3 `CLIENT TRACKING`.
    has_sent_optionals: bool,
    /// Whether messages arrive, according to the tests so far.
    messages_arrive: bool,
    /// The error with which the server refused the subscription or a test.
    refused: Option<Error>,
    /// How many commands of the proof of one server have succeeded.
    proofs: usize,
    /// Whether the ACL has denied a command of that proof.
    is_proof_denied: bool,
    /// Whether the identity check has found this connection's subscription.
    is_recognizable: bool,
}

impl Servers {
    /// Opens a server, unless it is open or being opened. `Opened` or `Failed` follows.
    pub(super) fn open(&mut self, server: ServerId, now: Moment) {
        let Some(found) = self.all.get(&server) else { return };
        if found.link.is_some() || found.opening.is_some() || found.pacing.is_paused() {
            return;
        }
        // Close what remains of the last link first, with the error that ended that link.
        let why = found.why_unlinked.clone().unwrap_or_else(|| broken("it was closed"));
        let own = self.connections.iter().filter(|(_, connection)| connection.server == server);
        for number in own.map(|(&number, _)| number).collect::<Vec<_>>() {
            if self.connections.get(&number).is_some_and(|connection| connection.replicates) {
                continue;
            }
            if !self.keep_for_once_only(number, &why) {
                self.close_connection(number, why.clone(), now);
            }
        }
        let retry = self.all.get_mut(&server).and_then(|found| found.retry.take());
        let retry = retry.filter(|&(deadline, _)| now < deadline);
        let (deadline, is_second_try) = retry.unwrap_or((now + self.config.connect_timeout, false));
        self.begin(server, deadline, is_second_try, now);
    }

    fn begin(&mut self, server: ServerId, deadline: Moment, is_second_try: bool, now: Moment) {
        let requests = self.connect(server, deadline, now);
        let Some(server) = self.all.get_mut(&server) else { return };
        server.opening = Some(Opening {
            requests,
            messages: None,
            resp2: server.resp2,
            deadline,
            is_reconnect: server.was_open,
            is_second_try,
            left: 0,
            is_subscribed: false,
            has_sent_optionals: false,
            messages_arrive: true,
            refused: None,
            proofs: 0,
            is_proof_denied: false,
            is_recognizable: false,
        });
    }

    /// Continues with a connection whose login was accepted.
    pub(super) fn handle_login(&mut self, number: ConnectionId, now: Moment) {
        if self.probe(number, now) {
            return;
        }
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let (server_id, deadline) = (connection.server, connection.deadline);
        if connection.replicates {
            return self.ping_before_round(number, now);
        }
        if self.opening(server_id).is_some_and(|opening| opening.requests == number) {
            if let Err(error) = self.ask_for_pause(server_id, now) {
                return self.close_connection(number, error, now);
            }
            self.send_optionals(server_id, now);
        }
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let times = Times { sent: now, deadline };
        let (Some(state), Some(server)) = (&mut connection.state, self.all.get_mut(&server_id))
        else {
            return;
        };
        if !server.is_known {
            server.safety.is_redis_6_0 = state.is_redis_6_0;
        }
        (server.is_known, server.is_standalone) = (true, state.is_standalone());
        let Some(opening) = &mut server.opening else { return };
        if server.commands.mode == PushMode::None {
            return self.finish_opening_if_ready(server_id, now);
        }
        let channels = server.commands.subscriptions(ENGINE);
        // The reply to the subscription counts from here on, also if a second connection gets it.
        opening.left += usize::from(opening.requests == number);
        if opening.messages == Some(number) {
            state.subscribe_only(&channels, times);
        } else if opening.resp2 {
            let messages = self.connect(server_id, deadline, now);
            if let Some(opening) = self.opening(server_id) {
                opening.messages = Some(messages);
            }
        } else {
            state.subscribe(&channels, times);
            // With OPTIN, the server tracks no key, but still reports a flush.
            if opening.has_sent_optionals {
                opening.left += 1;
                let mut tracking = Command::new("CLIENT");
                state.command(
                    tracking.arg("TRACKING").arg("ON").arg("OPTIN"),
                    times,
                    Sent::Tracking,
                );
            }
            self.test_messages(server_id, now);
        }
    }

    /// Begins the commands at which a proxy may hang up. If they got no reply on the last connection,
    /// this one goes without.
    fn send_optionals(&mut self, server_id: ServerId, now: Moment) {
        let is_proxy = self.is_proxy(server_id);
        let Some(server) = self.all.get_mut(&server_id) else { return };
        server.are_optionals_unanswered = !server.are_optionals_unanswered && !is_proxy;
        if let Some(opening) = server.opening.as_mut().filter(|_| server.are_optionals_unanswered) {
            opening.has_sent_optionals = true;
            self.check_safety(server_id, now);
        }
    }

    fn opening(&mut self, server: ServerId) -> Option<&mut Opening> {
        self.all.get_mut(&server)?.opening.as_mut()
    }

    /// Sends a command on the shared connection. If that is being opened, it waits for the reply.
    pub(super) fn send_check(
        &mut self,
        server: ServerId,
        command: &Command,
        sent: Sent,
        now: Moment,
    ) {
        let Some(opening) = self.opening(server) else {
            let times = Times { sent: now, deadline: now + self.config.connect_timeout };
            self.command(server, command, times, sent);
            return;
        };
        opening.left += 1;
        let (number, times) = (opening.requests, Times { sent: now, deadline: opening.deadline });
        if let Some(Connection { state: Some(state), .. }) = self.connections.get_mut(&number) {
            state.command(command, times, sent);
        }
    }

    /// Tests whether messages arrive, which they don't behind some proxies. A user who may not
    /// publish or count subscribers gets an error here, which the scripts would ignore.
    fn test_messages(&mut self, server: ServerId, now: Moment) {
        let Some(server) = self.all.get_mut(&server) else { return };
        let identity_check = server.identity_check();
        let Server { commands, test_tags, is_standalone, opening: Some(opening), .. } = server
        else {
            return;
        };
        let Some(connection) = self.connections.get_mut(&opening.requests) else { return };
        let Some(state) = &mut connection.state else { return };
        let times = Times { sent: now, deadline: opening.deadline };
        let (channel, messages) = (channel(&commands.client), commands.pub_sub_commands());
        let mut publish = Command::new(messages.publish);
        state.command(publish.arg(&channel).arg("T"), times, Sent::Publish);
        let mut listeners = Command::new("PUBSUB");
        state.command(listeners.arg(messages.count).arg(&channel), times, Sent::Count);
        state.command(&identity_check, times, Sent::Identity);
        opening.left += 3 + test_tags.len();
        for tag in test_tags {
            let mut script = Command::new("EVAL");
            script.arg(TEST_SCRIPT).arg("1").arg(format!("{}fl:c:{{{tag}}}", commands.prefix));
            script.arg(messages.count).arg(messages.publish).arg(&channel);
            state.command(&script, times, Sent::ByScript);
        }
        // The proof is not repeated after it has succeeded. A server that is split into shards later
        // refuses the watermark, which each connection notices.
        if *is_standalone && commands.watermark == WatermarkScope::None {
            opening.left += PROOF_TAGS;
            for command in proof_commands(&commands.prefix, &channel) {
                state.command(&command, times, Sent::OneServer);
            }
        }
    }

    /// Handles the reply to a subscription.
    pub(super) fn handle_subscription(
        &mut self,
        number: ConnectionId,
        result: Result<()>,
        now: Moment,
    ) {
        let Some(server) = self.connections.get(&number).map(|connection| connection.server) else {
            return;
        };
        let Some(opening) = self.opening(server) else { return };
        if std::mem::replace(&mut opening.is_subscribed, true) {
            return;
        }
        opening.note(result.map(|()| true));
        if opening.messages == Some(number) {
            self.test_messages(server, now);
        }
        self.finish_opening_if_ready(server, now);
    }

    /// Handles the reply to a command that tests or examines the server.
    pub(super) fn handle_check_reply(
        &mut self,
        number: ConnectionId,
        sent: Sent,
        result: Result<Reply>,
        now: Moment,
    ) {
        let Some(server) = self.connections.get(&number).map(|connection| connection.server) else {
            return;
        };
        match sent {
            Sent::Login if self.is_spare(server, number) => {
                return self.handle_spare_identity(server, number, result, now);
            }
            Sent::Login if self.checks_identity(number) => {
                return self.handle_replication_identity(number, result, now);
            }
            // The PING may be refused, but only by a server that has accepted the login.
            Sent::Login => return self.handle_login(number, now),
            Sent::Memory | Sent::Regions => self.handle_info(server, sent, &result),
            Sent::Pause(step) => {
                if let Err(error) = self.handle_pause_step(server, step, &result, now) {
                    return self.close_connection(number, error, now);
                }
            }
            // The server survived HELLO, so the next connection logs in as usual.
            Sent::Probe => {
                if let Some(server) = self.all.get_mut(&server) {
                    (server.hello_hang_up, server.should_retry_opening) = (HelloHangUp::None, true);
                }
                return self.close_connection(number, broken("it was only a probe"), now);
            }
            _ => {}
        }
        let Some(entry) = self.all.get_mut(&server) else { return };
        // A reply on a connection that is open already is no part of a later opening.
        let Some(opening) = entry.opening.as_mut().filter(|it| it.requests == number) else {
            return;
        };
        let last_optional = if opening.resp2 { Sent::Regions } else { Sent::Tracking };
        entry.are_optionals_unanswered &= sent != last_optional;
        opening.proofs +=
            usize::from(sent == Sent::OneServer && matches!(result, Ok(Reply::Int(1..))));
        opening.is_proof_denied |= sent == Sent::OneServer
            && result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Denied);
        opening.is_recognizable |=
            sent == Sent::Identity && result.as_ref().ok().and_then(is_same_server) == Some(true);
        opening.note(match sent {
            Sent::OneServer
            | Sent::Identity
            | Sent::Pause(_)
            | Sent::Memory
            | Sent::Regions
            | Sent::Tracking => Ok(true),
            Sent::Publish => result.map(|count| matches!(count, Reply::Int(1..))),
            // An error of this test script does not mean that the other scripts fail.
            Sent::ByScript => Ok(!matches!(result, Ok(Reply::Int(0)))),
            _ => result.map(|_| true),
        });
        self.finish_opening_if_ready(server, now);
    }

    fn finish_opening_if_ready(&mut self, server_id: ServerId, now: Moment) {
        let Some(server) = self.all.get(&server_id) else { return };
        let Some(opening) = server.opening.as_ref().filter(|opening| opening.left == 0) else {
            return;
        };
        let url = &self.config.url;
        let mode = match &opening.refused {
            // Since Redis 7, a new user has no channels. A refused login has no such detail.
            Some(error)
                if error.kind() == ErrorKind::Denied
                    && (opening.is_reconnect || error.detail().is_some()) =>
            {
                log!(warn, "no messages come from {url}, so waiters poll: {error}");
                PushMode::None
            }
            // A full Redis 8 refuses subscriptions, but still renews and releases.
            Some(error) if is_out_of_memory(error) => PushMode::None,
            Some(error) => {
                let (number, error) = (opening.requests, error.clone());
                return self.close_connection(number, error, now);
            }
            None if opening.messages_arrive => server.commands.mode,
            None if url.recovery_pause.fixed_length().is_some() && server_id == ServerId::ONLY => {
                // A second connection may have broken unnoticed, or have reached another server.
                let may_pass =
                    opening.messages.is_some() && (opening.is_reconnect || !opening.is_second_try);
                let error = if may_pass {
                    broken("its test message did not arrive, which recovery_pause requires")
                } else {
                    no_history_error("the server delivers no messages, so it seems to be a proxy")
                };
                return self.close_connection(opening.requests, error, now);
            }
            None => {
                log!(
                    warn,
                    "{url} does not deliver messages, so the first waiter of each queue polls"
                );
                PushMode::None
            }
        };
        self.opened(server_id, mode, now);
    }

    fn opened(&mut self, server_id: ServerId, mode: PushMode, now: Moment) {
        let Some(server) = self.all.get_mut(&server_id) else { return };
        let Some(Opening {
            requests,
            messages,
            is_reconnect,
            proofs,
            is_proof_denied,
            is_recognizable,
            refused,
            has_sent_optionals,
            ..
        }) = server.opening.take()
        else {
            return;
        };
        let is_full = refused.as_ref().is_some_and(is_out_of_memory);
        if std::mem::replace(&mut server.was_full, is_full) && !is_full {
            self.events.push_back(ServerEvent::Resubscribed);
        }
        server.link =
            Some(Link { requests, messages, mode, is_recognizable, spare: Spare::CLOSED });
        (server.was_open, server.idle_checks) = (true, 0);
        server.are_optionals_unanswered = false;
        server.mode = mode;
        if proofs == PROOF_TAGS {
            server.commands.watermark = WatermarkScope::Server;
        }
        let wants_proof = is_proof_denied && !server.commands.is_proved_by_name;
        server.name_proof = if wants_proof { NameProof::Wanted } else { NameProof::Settled };
        server.commands.refuses_sets = false;
        self.watch_idleness(now);
        self.close_retired_of(server_id);
        self.events.push_back(ServerEvent::Opened { server: server_id, is_reconnect });
        if !has_sent_optionals {
            self.check_safety_late(server_id, now);
        }
    }

    /// Handles a grant, which shows that the server has memory again. An idle connection that could
    /// not subscribe for lack of it is replaced.
    pub(super) fn resubscribe_after_grant(&mut self, number: ConnectionId, now: Moment) {
        let Some(connection) = self.connections.get(&number) else { return };
        let server = self.all.get(&connection.server).filter(|server| server.was_full);
        if server.and_then(|server| server.link).is_some_and(|link| link.requests == number)
            && connection.state.as_ref().is_some_and(|state| !state.is_busy())
        {
            self.close_connection(number, broken("it had no subscription"), now);
        }
    }

    /// Handles the end of a connection that was being opened: retries, or reports `Failed`.
    pub(super) fn handle_opening_break(
        &mut self,
        server_id: ServerId,
        number: ConnectionId,
        why: &Error,
        now: Moment,
    ) {
        let Some(server) = self.all.get_mut(&server_id) else { return };
        let uses =
            |opening: &Opening| opening.requests == number || opening.messages == Some(number);
        let Some(opening) = server.opening.take_if(|opening| uses(opening)) else { return };
        let should_retry_opening =
            std::mem::take(&mut server.should_retry_opening) || server.resp2 && !opening.resp2;
        // If a connection also breaks without the optional commands, or the server has given a reason,
        // they were not the cause. Nor were they if the subscription has timed out, or needs RESP2.
        let was_slow = opening.deadline <= now && !opening.is_subscribed;
        server.are_optionals_unanswered &=
            opening.has_sent_optionals && !why.is_refusal() && !was_slow && !should_retry_opening;
        let has_second_try =
            opening.is_reconnect || server.are_optionals_unanswered || !opening.messages_arrive;
        // A probe that timed out keeps the count, or a slow link might never finish all probes.
        if let HelloHangUp::Probing(count) = server.hello_hang_up {
            server.hello_hang_up = HelloHangUp::Suspected(count);
        }
        for other in [Some(opening.requests), opening.messages].into_iter().flatten() {
            if other != number {
                self.close_connection(other, why.clone(), now);
            }
        }
        let was_login_early = self.config.note_login_error(why);
        // A reconnect gets a second try, as what broke the old connection may have broken this one.
        let is_worth_retrying =
            why.is_retryable() && (has_second_try || was_login_early) && !opening.is_second_try;
        if now < opening.deadline && (should_retry_opening || is_worth_retrying) {
            let retry = Some((opening.deadline, opening.is_second_try || !should_retry_opening));
            if let Some(server) = self.all.get_mut(&server_id) {
                server.retry = retry;
            }
            return self.events.push_back(ServerEvent::Reopen { server: server_id });
        }
        self.events
            .push_back(ServerEvent::Failed { server: server_id, error: why.clone().not_done() });
    }
}

impl Opening {
    /// Records the result of one test of whether messages arrive.
    fn note(&mut self, arrive: Result<bool>) {
        self.left = self.left.saturating_sub(1);
        match arrive {
            Ok(arrive) => self.messages_arrive &= arrive,
            // The server, or a proxy before it, does not know the command.
            Err(error) if error.kind() == ErrorKind::Backend => self.messages_arrive = false,
            Err(error) => {
                self.refused.get_or_insert(error);
            }
        }
    }
}
