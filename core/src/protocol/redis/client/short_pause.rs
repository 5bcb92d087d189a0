//! The default recovery pause, which `lua/pause.lua` keeps in a memo for all clients.
//!
//! Each new shared connection calls that script by its hash. A server that has started since, or a
//! replica that has taken over, lacks the script. The client then begins a pause by a copy with another
//! hash. At the pause's end, the client sends the script itself: that shows whether a returning client
//! has prolonged the pause, and tells later clients that the server's first pause is over.

use std::time::Duration;

use super::servers::{Sent, Servers};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::ids::ServerId;
use crate::base::options::whole_ms;
use crate::base::recovery_pause::{LONGEST_DEFAULT_PAUSE, RecoveryPause};
use crate::protocol::redis::command::Command;
use crate::protocol::redis::connection::Times;
use crate::protocol::redis::resp::Reply;
use crate::protocol::redis::scripts;

/// A returning holder asks for this much of the pause, and for a millisecond for each of its leases.
const RESTORE_TIME_MS: u64 = 250;
/// The id of a server that does not show one.
const UNKNOWN_ID: &str = "-";

/// A call of the pause's script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum PauseStep {
    /// Calls the script by its hash, which is all that a server needs that has had its first pause.
    Ask,
    /// Gives the server the copy for the first pause, without running it.
    Load,
    /// Calls that copy by its hash. If that fails, the server remembers no scripts, and so the
    /// failure of `Ask` has meant nothing.
    Begin,
    /// Sends the script, as no first pause is needed.
    Settle,
    /// Sends the script on the open connection, at the end of a pause.
    Finish,
    /// Calls the script by its hash on the open connection, only to write the memo again.
    Rewrite,
}

/// What a client remembers about a server for the default pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The server's id, which changes at each start and each promotion.
    id: Option<String>,
    /// When the last connection ended; `None` if none has ever been open outside a pause.
    pub(super) broke_at: Option<Moment>,
    /// Whether the client has seen the server take over, and has not connected to it since. A replica
    /// of Redis 6.2 has its primary's scripts.
    pub(super) has_taken_over: bool,
    is_finishing: bool,
}

impl super::servers::Server {
    /// Notes the end of the shared connection.
    pub(super) fn note_break(&mut self, now: Moment) {
        self.history.is_finishing = false;
        if self.commands.pause_ends_ms.is_none() || self.history.broke_at.is_some() {
            self.history.broke_at = Some(now);
        }
    }

    /// When to ask whether the pause has been prolonged.
    fn finish_at(&self) -> Moment {
        let is_awaited = self.commands.pause_ends_ms.is_some() && !self.history.is_finishing;
        if is_awaited && self.link.is_some() { self.pause_ends } else { Moment::NEVER }
    }
}

impl Servers {
    /// Asks a new shared connection whether its server needs a pause.
    pub(super) fn ask_for_short_pause(&mut self, server: ServerId, now: Moment) {
        let has_taken_over = self.all.get(&server).is_some_and(|it| it.history.has_taken_over);
        let step = if has_taken_over { PauseStep::Begin } else { PauseStep::Ask };
        self.send_pause_step(server, step, now);
    }

    /// Writes the memo again after a flush. Without it, a new client would not notice that a former
    /// primary has taken over again, and a restart with all data would count as an empty one.
    pub(super) fn rewrite_memo(&mut self, server: ServerId, now: Moment) {
        if self.config.url.recovery_pause == RecoveryPause::Short {
            self.send_pause_step(server, PauseStep::Rewrite, now);
        }
    }

    fn send_pause_step(&mut self, server: ServerId, step: PauseStep, now: Moment) {
        if step == PauseStep::Begin {
            self.send_pause_step(server, PauseStep::Load, now);
        }
        let Some(command) = self.pause_command(server, step, now) else { return };
        if matches!(step, PauseStep::Finish | PauseStep::Rewrite) {
            let times = Times { sent: now, deadline: now + self.config.connect_timeout };
            self.command(server, &command, times, Sent::Pause(step));
        } else {
            self.send_check(server, &command, Sent::Pause(step), now);
        }
    }

    fn pause_command(&self, server: ServerId, step: PauseStep, now: Moment) -> Option<Command> {
        let server = self.all.get(&server)?;
        let script = scripts::pause(matches!(step, PauseStep::Load | PauseStep::Begin));
        let is_by_hash = matches!(step, PauseStep::Ask | PauseStep::Begin | PauseStep::Rewrite);
        let mut command = Command::new(if is_by_hash { "EVALSHA" } else { "EVAL" });
        command.arg(if is_by_hash { &script.sha1 } else { &script.source });
        match &server.memo_tag {
            Some(tag) => {
                command.arg("1").joined_arg(&[&self.config.prefix, "fl:c:{", tag, "}pause:fl:w"]);
            }
            None => _ = command.arg("0"),
        }
        if step == PauseStep::Load {
            return Some(command);
        }
        command.number((step == PauseStep::Begin).into());
        command.arg(server.history.id.as_deref().unwrap_or(UNKNOWN_ID));
        if step == PauseStep::Finish {
            command.number(server.commands.pause_ends_ms.unwrap_or(0)).number(0).number(0);
        } else if step == PauseStep::Rewrite {
            command.number(0).number(0).number(0);
        } else {
            let count = self.restorable_count as u64;
            let wanted = if count > 0 { RESTORE_TIME_MS + count } else { 0 };
            // An empty server often has a new address, which the holders learn at different times.
            let ends_if_empty =
                server.history.broke_at.map_or(now, |at| at + LONGEST_DEFAULT_PAUSE);
            command.number(0).number(wanted).number(whole_ms(ends_if_empty.since(now)));
        }
        Some(command)
    }

    /// Handles a reply of the pause's script. After an error, the connection must not be used.
    pub(super) fn handle_pause_step(
        &mut self,
        server: ServerId,
        step: PauseStep,
        reply: &Result<Reply>,
        now: Moment,
    ) -> Result<()> {
        let needs_reply = !matches!(step, PauseStep::Load | PauseStep::Rewrite);
        let Some(entry) = self.all.get_mut(&server).filter(|_| needs_reply) else { return Ok(()) };
        let reply = match reply {
            Ok(reply) => reply.list().unwrap_or_default(),
            Err(error) if is_memo_refused(error, server) && entry.memo_tag.take().is_some() => {
                self.send_pause_step(server, step, now);
                return Ok(());
            }
            Err(error)
                if error.kind() == ErrorKind::Unavailable && !is_from_proxy(error, server) =>
            {
                return Err(error.clone());
            }
            Err(_) if matches!(step, PauseStep::Ask | PauseStep::Begin) => {
                let next =
                    if step == PauseStep::Ask { PauseStep::Begin } else { PauseStep::Settle };
                self.send_pause_step(server, next, now);
                return Ok(());
            }
            // No server is refused for the default pause. One that can't run the script has none.
            Err(_) => &[],
        };
        let number = |at: usize| reply.get(at).and_then(Reply::unsigned);
        let (ends_ms, left_ms) = number(0).zip(number(1)).unwrap_or_default();
        entry.history.is_finishing = false;
        // A replica shows no id, and must not get the script: its promotion needs a pause.
        if let Some(id) = reply.get(2).and_then(Reply::text) {
            entry.history.id = Some(id.to_owned());
            entry.history.has_taken_over = false;
            if step == PauseStep::Begin && left_ms == 0 {
                self.send_pause_step(server, PauseStep::Settle, now);
            }
        }
        self.set_pause(server, ends_ms, Duration::from_millis(left_ms), now);
        Ok(())
    }

    /// Asks the servers whose pause should be over whether it is.
    pub(super) fn finish_short_pauses(&mut self, now: Moment) {
        if self.short_pause_timeout() > now {
            return;
        }
        for server in self.all.keys().copied().collect::<Vec<_>>() {
            if let Some(entry) = self.all.get_mut(&server).filter(|entry| entry.finish_at() <= now)
            {
                entry.history.is_finishing = true;
                self.send_pause_step(server, PauseStep::Finish, now);
            }
        }
    }

    /// When to call [`finish_short_pauses`](Self::finish_short_pauses).
    pub(super) fn short_pause_timeout(&self) -> Moment {
        if self.config.url.recovery_pause != RecoveryPause::Short {
            return Moment::NEVER;
        }
        self.all.values().map(super::servers::Server::finish_at).fold(Moment::NEVER, Moment::min)
    }
}

/// Whether the user may not access the memo, or its slot has left this node of a cluster.
fn is_memo_refused(error: &Error, server: ServerId) -> bool {
    use crate::base::error::Redirect::Nowhere;
    let has_moved = server != ServerId::ONLY && error.elsewhere().is_some_and(|to| *to != Nowhere);
    has_moved || error.kind() == ErrorKind::Denied
}

/// Whether a proxy has passed on the redirect of a cluster behind it, whose other nodes may serve.
fn is_from_proxy(error: &Error, server: ServerId) -> bool {
    server == ServerId::ONLY && error.elsewhere().is_some()
}
