//! Models the migration of the lock's slot to another cluster node. Meanwhile its keys may be split
//! between two nodes, which answer multi-key requests with TRYAGAIN. So a lease is renewed and
//! released through the lock's own key alone.

use std::sync::Arc;

use fencelock::model::{Claim, Mode};

use crate::context::{RunContext, Seen};
use crate::tokens::LOCK;
use crate::wire::{Command, Conn, ScriptCall, Wire};
use crate::world::World;

/// Whether a request needs only one key, so that the server can execute it during a migration.
fn is_single_key(command: &Command) -> bool {
    match command {
        Command::Accept | Command::Plain(_) => true,
        Command::Script(call) => {
            let alone = call.token(0).is_some_and(|token| token.mode() == Mode::Exclusive);
            alone && matches!(call.name, "extend" | "release")
        }
    }
}

impl World {
    /// Whether the server can execute the next request of a connection. During a migration, multi-key
    /// requests stay pending, which models the client's retries.
    pub(crate) fn has_request(&self, wire: &Wire) -> bool {
        let is_possible = |next| !self.is_moving || is_single_key(next);
        wire.requests.front().is_some_and(is_possible)
    }

    /// Removes the next request from a connection, if the server can execute it.
    pub(crate) fn take_request(&mut self, conn: Conn) -> Option<Command> {
        let is_possible = self.has_request(self.wires.get(&conn)?);
        self.wire(conn).filter(|_| is_possible)?.requests.pop_front()
    }

    /// Replaces a call by its single-key variant during a migration.
    pub(crate) fn single_key_variant(
        &self,
        conn: Conn,
        call: Arc<ScriptCall>,
        ctx: &mut RunContext,
    ) -> Arc<ScriptCall> {
        let token = call.token(0).filter(|_| self.is_moving);
        let (Some(token), Some(builder)) = (token, ctx.builders.get(conn.client())) else {
            return call;
        };
        let claim = Claim::new(LOCK.into(), token, self.setting.ttl_ms, "".into());
        let by_key = match call.name {
            "extend" => ScriptCall::new("extend_key", &builder.extend_key(&claim)),
            _ => ScriptCall::new("release_key", &builder.release_key(&claim)),
        };
        ctx.observe(Seen::DuringMigration);
        Arc::new(ScriptCall { mark: call.mark.clone(), ..ScriptCall::clone(&by_key) })
    }

    /// Completes the migration: the lock is now on a server to which no client is connected yet.
    pub(crate) fn moved(&mut self) {
        self.is_moving = false;
        self.cut_all();
    }
}
