//! Leader election: the holder of the election's lock leads.

use std::time::Duration;

use crate::base::error::Result;
use crate::client::Client;
use crate::lock::{Acquire, Lock};
use crate::protocol::Holder;

impl Client {
    /// Describes an election: of all candidates under this name, one leads at a time.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// let election = client.election("scheduler").label("host-7");
    /// let lead = election.campaign().await?; // waits until it leads
    /// assert_eq!(election.leader().await?.unwrap().label, "host-7");
    /// lead.release().await?; // the next in line leads
    /// # Ok(()) }
    /// ```
    ///
    /// The election is the lock of this name. Its holder leads.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election { lock: self.lock(name), client: self.clone() }
    }
}

/// An election, made by [`Client::election`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens until `campaign` is called"]
pub struct Election {
    pub(crate) lock: Lock,
    pub(crate) client: Client,
}

impl Election {
    /// The text that [`leader`](Self::leader) reports for this candidate, such as its host name; as
    /// [`Lock::label`].
    pub fn label(self, label: impl Into<String>) -> Self {
        Self { lock: self.lock.label(label), ..self }
    }

    /// How long it takes to replace a leader that crashed. Default 10 s; as [`Lock::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { lock: self.lock.ttl(ttl), ..self }
    }

    /// Waits until this candidate leads. It leads until it releases the lease, or
    /// [loses](crate::Lease::lost) it. It is notified of a loss before another candidate leads.
    ///
    /// # Errors
    ///
    /// As [`Lock::acquire`].
    ///
    /// # Cancel safety
    ///
    /// As [`Lock::acquire`].
    pub fn campaign(&self) -> Acquire {
        self.lock.acquire()
    }

    /// Returns the current leader, if there is one.
    ///
    /// # Errors
    ///
    /// As [`Client::inspect`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn leader(&self) -> Result<Option<Holder>> {
        Ok(self.client.inspect(self.lock.name()).await?.holders.into_iter().next())
    }
}
