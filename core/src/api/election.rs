//! Leader election: the holder of the election's lock leads.

use std::time::Duration;

use crate::api::client::Client;
use crate::api::lock::{Acquire, Lock};
use crate::base::error::Result;
use crate::protocol::{Holder, Inspection};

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

    /// The kind of election in measurements and spans; as [`Lock::group`].
    pub fn group(self, group: impl AsRef<str>) -> Self {
        Self { lock: self.lock.group(group), ..self }
    }

    /// How long it takes to replace a leader that crashed. As [`Lock::ttl`], with its default.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { lock: self.lock.ttl(ttl), ..self }
    }

    /// Whether a campaign keeps waiting through an outage of any length. Default false: it fails
    /// with `Unavailable` after 30 s without the server.
    pub fn outlast_outage(self, outlast: bool) -> Self {
        Self { lock: self.lock.outlast_outage(outlast), ..self }
    }

    /// Follows the leader, without being a candidate.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// # let client = fencelock::Client::connect("memory:").await?;
    /// let election = client.election("router");
    /// let mut watch = election.watch();
    /// assert!(watch.changed().await?.is_none(), "nobody leads yet");
    ///
    /// let _lead = election.label("10.0.0.7:8080").campaign().await?;
    /// assert_eq!(watch.changed().await?.unwrap().label, "10.0.0.7:8080");
    /// # Ok(()) }
    /// ```
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch { election: self.clone(), known: None }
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

/// Reports each change of an election's leader; made by [`Election::watch`].
#[derive(Debug)]
#[must_use = "nothing happens until `changed` is called"]
pub struct LeaderWatch {
    election: Election,
    /// The id of the leader that was reported last; empty if nobody led.
    known: Option<String>,
}

impl LeaderWatch {
    /// Waits until the leader differs from the one that was reported last, and returns it; `None`
    /// if nobody leads. The first call reports the present state.
    ///
    /// The client asks the server every 250 ms, so it can miss a shorter term. An outage does not
    /// end the wait. The leader may have changed again by the time that you use the result.
    ///
    /// # Errors
    ///
    /// `Closed` if the client is closed, `InvalidArgument` for an invalid name, and `Denied` or
    /// `Backend` for an error that a retry can't fix.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing: the next call reports the change.
    pub async fn changed(&mut self) -> Result<Option<Holder>> {
        let seen = self.begin()?.await?;
        Ok(self.record(seen))
    }

    pub(crate) fn begin(&self) -> Result<impl Future<Output = Result<Inspection>> + Send + use<>> {
        let Election { client, lock } = &self.election;
        client.changed(lock.name(), self.known.as_deref())
    }

    pub(crate) fn record(&mut self, seen: Inspection) -> Option<Holder> {
        self.known = Some(seen.holder.as_ref().map_or_default(|leader| leader.id.clone()));
        seen.holder
    }
}
