//! Asks whether a server can keep a lock. One that can't fails `connect` and gets no attempts, and one
//! that may evict keys with an expiry gets guarded calls (`guard.rs`).

use super::servers::{Sent, ServerEvent, Servers};
use super::{Operation, RedisProtocol, ReplyTo};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::ServerId;
use crate::base::log::log;
use crate::protocol::Request;
use crate::protocol::lane::{Closing, LaneEnd};
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::broken;
use crate::protocol::redis::eviction::Safety;
use crate::protocol::redis::resp::Reply;

/// What the client knows about whether a server can keep a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct SafetyCheck {
    /// `None` until the server was asked.
    verdict: Option<Safety>,
    /// The replies of a check that is in progress.
    info: Option<String>,
    /// Whether a check that has followed an opening got no reply, so that another one is not risked.
    is_late_check_unanswered: bool,
    pub(super) is_redis_6_0: bool,
}

impl SafetyCheck {
    /// Whether asking the server again can show a new policy.
    pub(super) fn shows_policy(&self) -> bool {
        self.verdict.as_ref().is_some_and(|verdict| *verdict != Safety::Hidden)
    }
}

/// The commands of a check. Only the section `crdt` reveals an Active-Active database.
fn info_commands() -> [(Command, Sent); 2] {
    let mut regions = Command::new("INFO");
    regions.arg("crdt");
    [(Command::new("INFO"), Sent::Memory), (regions, Sent::Regions)]
}

impl Servers {
    /// Sends the check. A connection that is being opened waits for the replies.
    pub(super) fn check_safety(&mut self, server: ServerId, now: Moment) {
        if let Some(entry) = self.all.get_mut(&server) {
            entry.safety.info = Some(String::new());
        }
        for (command, sent) in info_commands() {
            self.send_check(server, &command, sent, now);
        }
    }

    /// Sends the check on the open connection, unless one is in progress. No request waits for it.
    pub(super) fn check_safety_again(&mut self, server: ServerId, now: Moment) {
        if self.all.get(&server).is_some_and(|it| it.link.is_some() && it.safety.info.is_none()) {
            self.check_safety(server, now);
        }
    }

    /// Makes up for the check that an opening has left out, as a proxy may hang up at `INFO`.
    pub(super) fn check_safety_late(&mut self, server: ServerId, now: Moment) {
        let is_proxy = self.is_proxy(server);
        let Some(entry) = self.all.get_mut(&server) else { return };
        entry.safety.info = None;
        let has_hung_up = std::mem::replace(&mut entry.safety.is_late_check_unanswered, true);
        if entry.safety.verdict.is_none() {
            self.set_safety(server, Safety::Hidden);
        }
        if !is_proxy && !has_hung_up {
            self.check_safety_again(server, now);
        }
    }

    /// Handles a reply of the check. A refusal counts as a reply that shows nothing.
    pub(super) fn handle_info(&mut self, server: ServerId, sent: Sent, reply: &Result<Reply>) {
        let Some(entry) = self.all.get_mut(&server) else { return };
        if reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            entry.safety.info = None;
        }
        let Some(info) = &mut entry.safety.info else { return };
        info.push_str(reply.as_ref().ok().and_then(Reply::text).unwrap_or_default());
        info.push('\n');
        if sent != Sent::Regions {
            return;
        }
        let has_info = !info.trim().is_empty();
        let verdict = Safety::of(info, entry.safety.is_redis_6_0 && !has_info);
        entry.safety.info = None;
        entry.safety.is_late_check_unanswered = false;
        let url = &self.config.url;
        match &verdict {
            _ if entry.safety.verdict.as_ref() == Some(&verdict) => return,
            Safety::Unsafe { what, remedy } => log!(warn, "{url} {what}; {remedy}"),
            // If the user may not run INFO, no warning is logged.
            Safety::Hidden if has_info => log!(
                warn,
                "{url} does not report whether it evicts keys when its memory is full, so two \
                 clients could hold one lock; check that its eviction policy is noeviction or \
                 begins with volatile"
            ),
            _ => {}
        }
        self.set_safety(server, verdict);
    }

    fn set_safety(&mut self, server: ServerId, verdict: Safety) {
        let Some(entry) = self.all.get_mut(&server) else { return };
        let needs_guard = matches!(verdict, Safety::EvictsVolatile | Safety::Hidden);
        let is_open = entry.link.is_some();
        if needs_guard && !entry.commands.may_evict && is_open && entry.safety.verdict.is_some() {
            // Leases get their guard by a renewal.
            self.events.push_back(ServerEvent::Suspect { server });
        }
        // Leases that have the guard need it to remove its keys.
        entry.commands.may_evict = needs_guard || entry.commands.may_evict && is_open;
        entry.commands.is_unsafe =
            matches!(verdict, Safety::Unsafe { .. }) && !self.config.url.accepts_unsafe_server;
        entry.safety.verdict = Some(verdict);
        // Each lane has a copy of the old settings.
        let why = broken("the server's eviction policy has changed");
        self.end_lanes(server, &LaneEnd { why, how: Closing::Finish });
    }
}

impl RedisProtocol {
    /// Returns the error for an operation that needs a server that can keep a lock. The server is asked
    /// again, so that a running client notices when it has been repaired.
    pub(super) fn refusal_of(
        &mut self,
        number: u64,
        server: ServerId,
        now: Moment,
    ) -> Option<Error> {
        let (pending, entry) = (self.pending.get(&number)?, self.servers.all.get(&server)?);
        let config = &self.servers.config;
        let verdict = match (&pending.operation, &pending.reply_to) {
            (Operation::Request(Request::Attempt { claim, .. }), _)
                if entry.commands.refuses(claim) =>
            {
                &entry.safety.verdict
            }
            (Operation::Connect, Some(ReplyTo::Caller(_)))
                if !config.is_observer && !config.url.accepts_unsafe_server =>
            {
                // A cluster's nodes are connected only when their locks are used.
                if self.topology.cluster().is_some() {
                    &self.discovery.safety
                } else {
                    &entry.safety.verdict
                }
            }
            _ => return None,
        };
        let error = verdict.as_ref()?.refusal(&entry.name)?;
        self.servers.check_safety_again(server, now);
        Some(error)
    }
}
