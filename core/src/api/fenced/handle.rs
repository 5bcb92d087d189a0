//! Ties fenced commands to a lease, or to a name and a fencing token.

use super::{ScriptCall, check_status, script_call};
use crate::Lease;
use crate::base::error::Result;

/// Makes Redis run commands only under one fencing token; see the [module](super).
#[derive(Clone, Debug)]
#[must_use]
pub struct Fenced<'a> {
    lease: Option<&'a Lease>,
    name: &'a str,
    fence: u64,
    mark: Option<Vec<u8>>,
}

impl<'a> Fenced<'a> {
    /// For a process that was only told the lock's name, with its prefix, and the fencing token.
    pub fn with_fence(name: &'a str, fence: u64) -> Self {
        Self { lease: None, name, fence, mark: None }
    }

    /// Compares the token with this key, which keeps the greatest one and never expires. Reads must
    /// be fenced, too: they raise the mark, so that no older holder writes behind them. Give each
    /// slot of a semaphore its own mark.
    pub fn mark(self, key: impl Into<Vec<u8>>) -> Self {
        Self { mark: Some(key.into()), ..self }
    }

    /// Builds the script's keys and arguments. Each command is a list of words.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`Lease::check`]. Without a mark, `Unsupported` if the lock lingers
    /// or is not on Redis. `InvalidArgument` for a command that is empty, has more than 7,000 words,
    /// or can't run in a script, such as `BLPOP`.
    pub fn script_call(&self, commands: &[Vec<&[u8]>]) -> Result<ScriptCall> {
        let mark = self.mark.as_deref();
        let name = self.lease.map(|lease| lease.handle.fenced_name(mark.is_some())).transpose()?;
        script_call(name.as_deref().unwrap_or(self.name), self.fence, mark, commands)
    }

    /// Interprets the script's reply, which is a status and then each command's reply. For a
    /// negative status, `failure` is the text at the index `-status`.
    ///
    /// # Errors
    ///
    /// `Lost` if the token was refused, and no command has run. The client then asks the server
    /// whether the lease has ended. `Backend` if a command has failed; the others have run.
    pub fn check_status(&self, status: i64, failure: &str) -> Result<()> {
        if let (0, Some(lease)) = (status, self.lease) {
            lease.confirm();
        }
        check_status(self.name, status, failure)
    }
}

impl Lease {
    /// Makes Redis run commands only while this lease holds; see [`fenced`](crate::fenced).
    pub fn fenced(&self) -> Fenced<'_> {
        Fenced { lease: Some(self), ..Fenced::with_fence(self.name(), self.fence()) }
    }
}
