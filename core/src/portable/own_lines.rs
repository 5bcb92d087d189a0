//! Connections of callers' own, as the engine's callers have them: a call's attempt and its release go there, and all else by
//! the client's one. What is sent on one connection arrives in order, what is sent on several does not. The model checker
//! alone has a client do so, in the engine's place.

use super::Client;
use super::cluster::Tags;
use super::links::{Links, Question};
use crate::backend::redis::wire::Times;
use crate::base::clock::Moment;
use crate::decisions::machine::{Ask, Caller, Hearing, Purpose, Terms};

/// Among the servers their numbers begin here.
const FIRST: u32 = 1000;

/// Those of one client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct OwnLines {
    /// So many are opened with the client.
    count: u32,
    /// Whether callers hear of their grants there.
    hear: bool,
    /// Whether what is asked next is a caller's own request.
    is_next: bool,
}

pub(super) fn is_own(server: u32) -> bool {
    server >= FIRST
}

/// The server that a connection leads to.
pub(super) fn behind(server: u32) -> u32 {
    if is_own(server) { 0 } else { server }
}

impl<P: Clone> Links<P> {
    /// The first that nobody uses.
    fn idle_line(&self) -> u32 {
        let is_used = |line| self.asked.values().any(|asked| asked.route.line == Some(line));
        (FIRST..u32::MAX).find(|&line| !is_used(line)).unwrap_or(FIRST)
    }

    /// Chooses the connection for a request, if it is a caller's own.
    pub(super) fn choose_line(&mut self, request: u64) {
        if !std::mem::take(&mut self.own.is_next) {
            return;
        }
        let idle = self.idle_line();
        let Some(asked) = self.asked.get_mut(&request) else { return };
        asked.route.line = Some(match &asked.question {
            Question::Ask(Ask::Attempt { claim, .. }) if claim.heard_by != 0 => claim.heard_by,
            _ => idle,
        });
    }

    /// Opens it, if it is not open.
    pub(super) fn open_line(&mut self, line: u32, now: Moment) -> bool {
        if !self.servers.all.contains_key(&line) {
            let host = self.servers.about.hosts().first().cloned().unwrap_or_default();
            self.servers.add(line, host, Tags::default());
        }
        let is_open = self.servers.is_open(line);
        if !is_open {
            self.servers.open(line, now);
        }
        is_open
    }

    /// Has a caller's connection that has been opened hear of its grants.
    pub(super) fn listen_on(&mut self, line: u32, now: Moment) {
        let hears = self.own.hear && is_own(line);
        let opened = self.servers.all.get(&line).and_then(|server| server.link);
        let (Some(opened), Some((speaker, _))) =
            (opened.filter(|_| hears), self.servers.speaker(0))
        else {
            return;
        };
        let channels = speaker.subscriptions(line);
        let times = Times { sent: now, deadline: now + self.servers.about.connect_timeout };
        if let Some(connection) = self.servers.connections.get_mut(&opened.requests)
            && let Some(wire) = &mut connection.wire
        {
            wire.subscribe(&channels, times);
        }
    }
}

impl Client {
    /// Gives callers so many connections of their own at first, where they `hear` of their grants or not.
    pub fn give_lines(&mut self, count: u32, hear: bool) {
        self.links.own = OwnLines { count, hear, is_next: false };
    }

    /// Whether this connection is a caller's own.
    pub fn is_own_line(&self, connection: u32) -> bool {
        let connection = self.links.servers.connections.get(&connection);
        connection.is_some_and(|connection| is_own(connection.server))
    }

    pub(super) fn open_lines(&mut self, now: Moment) {
        for line in (FIRST..).take(self.links.own.count as usize) {
            self.links.open_line(line, now);
        }
    }

    /// How a call that wants a lock hears of its grant.
    pub(super) fn heard(&self, terms: Terms) -> Terms {
        if self.links.own.count == 0 {
            return terms;
        }
        let line = Some(self.links.idle_line()).filter(|&line| {
            self.links.own.hear && terms.patience.waits() && self.links.servers.is_open(line)
        });
        let arrives = self.links.servers.is_open(0);
        Terms { hearing: Hearing { arrives, by: line.unwrap_or(0), ..terms.hearing }, ..terms }
    }

    /// Notes whether what is asked next for this is a caller's own request.
    pub(super) fn note_own(&mut self, purpose: &Purpose) {
        self.links.own.is_next = self.links.own.count > 0
            && matches!(
                purpose,
                Purpose::Attempt { caller: Caller::Call(_), .. } | Purpose::Release { .. }
            );
    }
}
