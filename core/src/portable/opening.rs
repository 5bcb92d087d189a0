//! How a server becomes one that can be asked: a connection, the login, the subscription to messages about
//! grants, and a try whether those arrive. Where RESP3 is refused, messages have a connection of their own.

use super::servers::{Connection, Link, News, Sent, Server, Servers};
use crate::backend::redis::command::Command;
use crate::backend::redis::eviction::{warn_of, warn_of_hazard};
use crate::backend::redis::protocol::{PushMode, channel};
use crate::backend::redis::resp::Reply;
use crate::backend::redis::wire::{Times, broken};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};

/// Tries out whether a script reaches this client.
const HEARS: &str = include_str!("../backend/redis/lua/hears.lua");

/// A server that is about to be one that can be asked.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Opening {
    requests: u32,
    /// With RESP2.
    messages: Option<u32>,
    resp2: bool,
    deadline: Moment,
    /// Whether it could be asked before.
    again: bool,
    /// Whether one attempt has failed since then.
    is_second: bool,
    /// How many answers are outstanding.
    left: usize,
    /// Whether the subscription was answered: there is one answer for each channel, and the first tells.
    is_subscribed: bool,
    /// Whether messages arrive, as far as that is known.
    heard: bool,
    /// Why they can't, if the server says that.
    refused: Option<Error>,
}

impl Servers {
    /// Opens it, unless it is open or about to be: `Opened` or `Failed` follows.
    pub(super) fn open(&mut self, server: u32, now: Moment) {
        let Some(found) = self.all.get(&server) else { return };
        if found.link.is_some() || found.opening.is_some() {
            return;
        }
        // What is left of the last link ends first, for the reason for which that was given up.
        let why = found.why_unlinked.clone().unwrap_or_else(|| broken("it was closed"));
        let of = self.connections.iter().filter(|(_, connection)| connection.server == server);
        for number in of.map(|(&number, _)| number).collect::<Vec<_>>() {
            if self.connections.get(&number).is_some_and(|connection| connection.replicates) {
                continue;
            }
            self.close_connection(number, why.clone(), now);
        }
        let again = self.all.get_mut(&server).and_then(|found| found.again.take());
        let again = again.filter(|&(deadline, _)| now < deadline);
        let (deadline, is_second) = again.unwrap_or((now + self.about.connect_timeout, false));
        self.begin(server, deadline, is_second, now);
    }

    fn begin(&mut self, server: u32, deadline: Moment, is_second: bool, now: Moment) {
        let requests = self.connect(server, deadline, now);
        let Some(server) = self.all.get_mut(&server) else { return };
        server.opening = Some(Opening {
            requests,
            messages: None,
            resp2: server.resp2,
            deadline,
            again: server.was_open,
            is_second,
            left: 0,
            is_subscribed: false,
            heard: true,
            refused: None,
        });
    }

    /// A connection's login was accepted.
    pub(super) fn note_login(&mut self, number: u32, now: Moment) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let (of, deadline) = (connection.server, connection.deadline);
        if connection.replicates {
            return self.may_replicate(number, now);
        }
        let times = Times { sent: now, deadline };
        let (Some(wire), Some(server)) = (&mut connection.wire, self.all.get_mut(&of)) else {
            return;
        };
        server.is_known = true;
        let Some(opening) = &mut server.opening else { return };
        if server.speaker.mode == PushMode::None {
            return self.opened(of, PushMode::None, now);
        }
        let channels = server.speaker.subscriptions(0);
        opening.left += 1;
        if opening.messages == Some(number) {
            wire.subscribe_only(&channels, times);
        } else if opening.resp2 {
            let messages = self.connect(of, deadline, now);
            if let Some(opening) = self.opening(of) {
                opening.left -= 1;
                opening.messages = Some(messages);
            }
        } else {
            wire.subscribe(&channels, times);
            self.try_out(of, now);
        }
    }

    fn opening(&mut self, server: u32) -> Option<&mut Opening> {
        self.all.get_mut(&server)?.opening.as_mut()
    }

    /// Tries out whether messages arrive: behind some proxies they do not. A user without the permission to publish, or to ask
    /// for listeners, gets an error here: the scripts would pass over it.
    fn try_out(&mut self, server: u32, now: Moment) {
        let found = self.all.get_mut(&server);
        let Some(Server { speaker, far_tags, opening: Some(opening), .. }) = found else {
            return;
        };
        let Some(connection) = self.connections.get_mut(&opening.requests) else { return };
        let Some(wire) = &mut connection.wire else { return };
        let times = Times { sent: now, deadline: opening.deadline };
        let (channel, messages) = (channel(&speaker.client), speaker.messages());
        let mut publish = Command::new(messages.publish);
        wire.command(publish.arg(&channel).arg("T"), times, Sent::Publish);
        let mut listeners = Command::new("PUBSUB");
        wire.command(listeners.arg(messages.count).arg(&channel), times, Sent::Count);
        opening.left += 2 + far_tags.len();
        for tag in far_tags {
            let mut script = Command::new("EVAL");
            script.arg(HEARS).arg("1").arg(format!("{}fl:c:{{{tag}}}", speaker.prefix));
            script.arg(messages.count).arg(messages.publish).arg(&channel);
            wire.command(&script, times, Sent::ByScript);
        }
    }

    /// The answer to a subscription.
    pub(super) fn subscribed(&mut self, number: u32, answer: Result<()>, now: Moment) {
        let Some(server) = self.connections.get(&number).map(|connection| connection.server) else {
            return;
        };
        let Some(opening) = self.opening(server) else { return };
        if std::mem::replace(&mut opening.is_subscribed, true) {
            return;
        }
        opening.note(answer.map(|()| true));
        if opening.messages == Some(number) {
            self.try_out(server, now);
        }
        self.look_whether_open(server, now);
    }

    /// The answer to a question that was to try the connection out.
    pub(super) fn tried(&mut self, number: u32, sent: Sent, answer: Result<Reply>, now: Moment) {
        let Some(server) = self.connections.get(&number).map(|connection| connection.server) else {
            return;
        };
        match sent {
            // Refused, perhaps, but by a server that has accepted the login.
            Sent::Login => return self.note_login(number, now),
            // Without the permission to ask, there is no warning.
            Sent::Memory => {
                let info = answer.ok();
                let info = info.as_ref().and_then(Reply::text);
                if info.is_some_and(|info| warn_of(&self.about.url, info)) {
                    self.ask_for_info(number, Some("crdt"), Sent::Regions, now);
                }
                return;
            }
            Sent::Regions => {
                let info = answer.ok();
                warn_of_hazard(
                    &self.about.url,
                    info.as_ref().and_then(Reply::text).unwrap_or_default(),
                );
                return;
            }
            _ => {}
        }
        let Some(opening) = self.opening(server) else { return };
        opening.note(match sent {
            Sent::Publish => answer.map(|count| matches!(count, Reply::Int(1..))),
            // A script that can't be run here says nothing of the others.
            Sent::ByScript => Ok(!matches!(answer, Ok(Reply::Int(0)))),
            _ => answer.map(|_| true),
        });
        self.look_whether_open(server, now);
    }

    fn look_whether_open(&mut self, of: u32, now: Moment) {
        let Some(server) = self.all.get(&of) else { return };
        let Some(opening) = server.opening.as_ref().filter(|opening| opening.left == 0) else {
            return;
        };
        let url = &self.about.url;
        let mode = match &opening.refused {
            // A permission that is missing for messages is no reason to lose the leases.
            Some(error) if opening.again && error.kind() == ErrorKind::Denied => {
                tracing::warn!("no messages come from {url}, so waiters poll: {error}");
                PushMode::None
            }
            Some(error) => {
                let (number, error) = (opening.requests, error.clone());
                return self.close_connection(number, error, now);
            }
            None if opening.heard => server.speaker.mode,
            None => {
                tracing::warn!(
                    "{url} does not deliver messages, so the first waiter of each queue polls"
                );
                PushMode::None
            }
        };
        self.opened(of, mode, now);
    }

    fn opened(&mut self, of: u32, mode: PushMode, now: Moment) {
        let Some(server) = self.all.get_mut(&of) else { return };
        let Some(Opening { requests, messages, again, .. }) = server.opening.take() else { return };
        server.link = Some(Link { requests, messages, mode });
        server.was_open = true;
        let is_eviction_known = std::mem::replace(&mut server.is_eviction_known, true);
        self.close_retired_of(of);
        self.news.push_back(News::Opened { server: of, again });
        if !is_eviction_known {
            self.ask_for_info(requests, None, Sent::Memory, now);
        }
    }

    fn ask_for_info(&mut self, number: u32, section: Option<&str>, sent: Sent, now: Moment) {
        let times = Times { sent: now, deadline: now + self.about.connect_timeout };
        let mut ask = Command::new("INFO");
        if let Some(section) = section {
            ask.arg(section);
        }
        if let Some(Connection { wire: Some(wire), .. }) = self.connections.get_mut(&number) {
            wire.command(&ask, times, sent);
        }
    }

    /// A connection has ended; if it was about to be opened, that is tried again or has failed.
    pub(super) fn opening_broke(&mut self, of: u32, number: u32, why: &Error, now: Moment) {
        let Some(server) = self.all.get_mut(&of) else { return };
        let uses =
            |opening: &Opening| opening.requests == number || opening.messages == Some(number);
        let Some(opening) = server.opening.take_if(|opening| uses(opening)) else { return };
        let resp2_alone = server.resp2 && !opening.resp2;
        for other in [Some(opening.requests), opening.messages].into_iter().flatten() {
            if other != number {
                self.close_connection(other, why.clone(), now);
            }
        }
        // What cut the last one may have cut this one, too, before it was of use.
        let is_worth_it = why.is_retryable() && opening.again && !opening.is_second;
        if now < opening.deadline && (resp2_alone || is_worth_it) {
            let again = Some((opening.deadline, opening.is_second || !resp2_alone));
            if let Some(server) = self.all.get_mut(&of) {
                server.again = again;
            }
            return self.news.push_back(News::Again { server: of });
        }
        self.news.push_back(News::Failed { server: of, error: why.clone().not_done() });
    }
}

impl Opening {
    /// Notes an answer: whether messages arrive, as far as it says that.
    fn note(&mut self, arrive: Result<bool>) {
        self.left = self.left.saturating_sub(1);
        match arrive {
            Ok(arrive) => self.heard &= arrive,
            // The server, or a proxy before it, does not know the command.
            Err(error) if error.kind() == ErrorKind::Backend => self.heard = false,
            Err(error) => {
                self.refused.get_or_insert(error);
            }
        }
    }
}
