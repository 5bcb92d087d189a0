//! Lists the locks of a server and their waiters, for operators.

use crate::api::client::Client;
use crate::base::error::Result;
use crate::base::options::check_name;
use crate::client::Command;
use crate::decisions::listing::Selection;
use crate::decisions::periodic::{self, LastSuccess};
use crate::native::Outcome;
use crate::protocol::{Inspection, Request, Response, Waiter, unparsable_reply, why};

/// The locks of a server, and the last success of each periodic job by its name.
pub(crate) type LocksAndJobs = (Vec<Inspection>, Vec<(String, LastSuccess)>);

impl Client {
    /// Lists the locks that any client holds or waits for: the first `limit`, sorted by name. `*` in
    /// the pattern stands for any text, `?` for one character, and nothing else is special. The
    /// pattern is compared with names without the client's prefix.
    ///
    /// Finished [`once`](Self::once) jobs leave many markers. These are listed only if the
    /// pattern ends with `:done`, as their names do.
    ///
    /// The listing does not block the server. It omits locks that only other libraries have ever
    /// acquired, and may omit locks that were acquired after the call began. On Redis it scans all
    /// keys, whatever the pattern.
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect). The search for names may last ten response timeouts. On Redis
    /// it needs `SCAN`. `InvalidArgument` if the pattern has more than 4,096 bytes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes no lock. A search for names that has begun runs to its end.
    pub async fn list(&self, pattern: &str, limit: usize) -> Result<Vec<Inspection>> {
        into_inspections(self.call(Command::List(Selection::Pattern(pattern.into()), limit)).await)
    }

    /// Lists all locks and all periodic jobs, by one pass over the server's names.
    pub(crate) async fn list_with_jobs(&self) -> Result<LocksAndJobs> {
        let outcome = self.call(Command::List(Selection::LocksAndJobs, usize::MAX)).await;
        let (mut locks, mut jobs) = (into_inspections(outcome)?, Vec::new());
        locks.retain(|lock| {
            let Some(job) = lock.name.strip_suffix(periodic::MARKER_SUFFIX) else { return true };
            let last = lock.holders.first().and_then(LastSuccess::of);
            jobs.extend(last.map(|last| (job.to_owned(), last)));
            false
        });
        Ok((locks, jobs))
    }

    /// Lists the first 100 waiters of a lock, in the order in which they will get it.
    ///
    /// A waiter whose connection or heartbeat has ended is left out, on `ZooKeeper` when its
    /// session has expired. [`Inspection::waiters`] counts it until another client removes it.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> fencelock::Result<()> {
    /// let client = fencelock::Client::connect("memory:").await?;
    /// for waiter in client.waiters("orders").await? {
    ///     println!("{} has waited for {:?}", waiter.label, waiter.waited);
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn waiters(&self, name: &str) -> Result<Vec<Waiter>> {
        check_name(self.prefix(), name)?;
        match self.request(Request::Waiters { name: name.into() }).await {
            Ok(Response::Waiters(waiters)) => Ok(waiters),
            response => Err(why(response).at(name)),
        }
    }

    /// Each server's name and its report in the form of Redis's `INFO`, for `fencelock doctor`;
    /// empty for a store without a server.
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect).
    #[doc(hidden)]
    pub async fn server_info(&self) -> Result<Vec<(String, String)>> {
        match self.request(Request::Info).await {
            Ok(Response::Info(info)) => Ok(info),
            response => Err(why(response)),
        }
    }

    async fn request(&self, request: Request) -> Result<Response> {
        match self.call(Command::Query(request, self.shared.settings.response_timeout)).await? {
            Outcome::Response(response) => Ok(*response),
            _ => Ok(Response::Done),
        }
    }
}

pub(super) fn into_inspections(outcome: Result<Outcome>) -> Result<Vec<Inspection>> {
    match outcome? {
        Outcome::Inspections(locks) => Ok(locks.into()),
        _ => Err(unparsable_reply("a listing")),
    }
}
