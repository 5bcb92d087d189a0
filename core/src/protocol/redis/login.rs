//! Makes the commands with which a connection begins.

use std::path::Path;

use super::command::Command;
use crate::base::error::Result;
use crate::base::url::{Host, Login, RedisUrl, Secret};

impl RedisUrl {
    /// Returns a connection's first commands: the login, and the choice of the database. If
    /// `queries_kind`, a query for the server's kind comes between them, as some kinds have no
    /// databases. That is HELLO or, for RESP2 servers that can't handle HELLO, INFO.
    pub(crate) fn login_commands(
        &self,
        login: Option<Command>,
        queries_kind: bool,
        by_hello: bool,
    ) -> Vec<Command> {
        let mut commands: Vec<_> = login.into_iter().collect();
        if queries_kind {
            let mut query = Command::new(if by_hello { "HELLO" } else { "INFO" });
            if !by_hello {
                query.arg("server");
            }
            commands.push(query);
        }
        if self.db != 0 {
            let mut select = Command::new("SELECT");
            select.number(self.db.into());
            commands.push(select);
        }
        commands
    }

    /// Maps an address that a server announces to the one by which this client reaches it.
    pub(crate) fn map_address(&self, announced: Host) -> Host {
        let known = self.announced.iter().find(|(from, _)| *from == announced);
        known.map_or(announced, |(_, to)| to.clone())
    }
}

impl Login {
    /// The command that logs in, if one is needed. `read` reads the password from a file.
    pub(crate) fn auth_command(
        &self,
        read: impl FnOnce(&Path) -> Result<String>,
    ) -> Result<Option<Command>> {
        let from_file;
        let password = match (&self.password, &self.password_file) {
            (Some(password), _) => password.reveal(),
            (None, Some(path)) => {
                from_file = read(path)?;
                &from_file
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(auth(self.username.as_ref().map(Secret::reveal), password)))
    }
}

pub(super) fn auth(user: Option<&str>, password: &str) -> Command {
    let mut auth = Command::new("AUTH");
    if let Some(user) = user {
        auth.arg(user);
    }
    auth.arg(password);
    auth
}
