//! Ties fenced commands to a lease, to a set, or to a name and a fencing token.

use super::{ScriptCall, check_status, script_call};
use crate::api::lease_set::LeaseSet;
use crate::base::error::Result;
use crate::{Lease, Leases};

/// Makes Redis run commands only for the holder of a lock, or of several; see the [module](super).
#[derive(Clone, Debug)]
#[must_use]
pub struct Fenced<'a> {
    holder: Holder<'a>,
    mark: Option<Vec<u8>>,
}

/// What the script checks.
#[derive(Clone, Copy, Debug)]
enum Holder<'a> {
    Fence { name: &'a str, fence: u64 },
    Lease(&'a Lease),
    Set(&'a LeaseSet),
}

impl<'a> Fenced<'a> {
    /// For a process that was only told the lock's name, with its prefix, and the fencing token.
    pub fn with_fence(name: &'a str, fence: u64) -> Self {
        Self { holder: Holder::Fence { name, fence }, mark: None }
    }

    pub(crate) fn by_set(set: &'a LeaseSet) -> Self {
        Self { holder: Holder::Set(set), mark: None }
    }

    /// Compares the token with this key, which keeps the greatest one and never expires. Reads must
    /// be fenced, too: they raise the mark, so that no older holder writes behind them. Give each
    /// slot of a semaphore its own mark. A set takes no mark.
    pub fn mark(self, key: impl Into<Vec<u8>>) -> Self {
        Self { mark: Some(key.into()), ..self }
    }

    /// Builds the script's keys and arguments. Each command is a list of words.
    ///
    /// # Errors
    ///
    /// `Lost` and `NotHeld` as [`Lease::check`]. Without a mark, `Unsupported` if the lock lingers
    /// or is not on Redis. `InvalidArgument` for a command that is empty, has more than 7,000 words,
    /// or can't run in a script, such as `BLPOP`. [`Leases::fenced`] has the limits for a set.
    pub fn script_call(&self, commands: &[Vec<&[u8]>]) -> Result<ScriptCall> {
        let mark = self.mark.as_deref();
        match self.holder {
            Holder::Fence { name, fence } => script_call(name, fence, mark, commands),
            Holder::Lease(lease) => {
                let name = lease.handle.fenced_name(mark.is_some())?;
                script_call(&name, lease.fence(), mark, commands)
            }
            Holder::Set(set) => set.fenced_call(mark, commands),
        }
    }

    /// Interprets the script's reply, which is a status and then each command's reply. For a
    /// negative status, `failure` is the text at the index `-status`. For a set and the status 0, it
    /// is the text at the index 1, by which the error names the lock.
    ///
    /// # Errors
    ///
    /// `Lost` if the token was refused, and no command has run. The client then asks the server
    /// whether the lease has ended. `Backend` if a command has failed; the others have run.
    pub fn check_status(&self, status: i64, failure: &str) -> Result<()> {
        match self.holder {
            Holder::Fence { name, .. } => check_status(name, status, failure),
            Holder::Lease(lease) => {
                if status == 0 {
                    lease.confirm();
                }
                check_status(lease.name(), status, failure)
            }
            Holder::Set(set) => set.fenced_status(status, failure),
        }
    }
}

impl Lease {
    /// Makes Redis run commands only while this lease holds; see [`fenced`](crate::fenced).
    pub fn fenced(&self) -> Fenced<'_> {
        Fenced { holder: Holder::Lease(self), mark: None }
    }
}

impl Leases {
    /// Makes Redis run commands only while every lease is still held, apart from those already
    /// released; see [`fenced`](crate::fenced).
    ///
    /// One script checks up to 500 locks. They must be in one Redis database, in a cluster in one slot,
    /// and must not linger. Otherwise, and with a mark, each call fails with `Unsupported`.
    pub fn fenced(&self) -> Fenced<'_> {
        Fenced::by_set(&self.set)
    }
}
