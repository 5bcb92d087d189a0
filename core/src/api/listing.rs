//! Lists the locks of a server and their waiters, for operators.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::api::client::Client;
use crate::base::error::{Error, Result};
use crate::base::options::check_name;
use crate::client::Command;
use crate::decisions::done_markers::MARKER_SUFFIX;
use crate::decisions::periodic::{self, LastSuccess};
use crate::native::Outcome;
use crate::process::engine;
use crate::protocol::redis::errors::is_wrong_type_error;
use crate::protocol::{Inspection, Request, Response, Waiter, why};

/// How many locks are inspected in one batch.
const BATCH_SIZE: usize = 64;

/// The locks of a server, and the last success of each periodic job by its name.
pub(crate) type LocksAndJobs = (Vec<Inspection>, Vec<(String, LastSuccess)>);

impl Client {
    /// Lists the locks that a client holds or waits for, by name. `*` in the pattern stands for any
    /// text, and `?` for one letter. The pattern is compared with names without the client's
    /// prefix.
    ///
    /// Finished [`once`](Self::once) jobs leave many markers. These are listed only if the
    /// pattern ends with `:done`, as their names do.
    ///
    /// The listing does not block the server. It omits locks that only other libraries have ever
    /// acquired, and locks that were acquired after the call began.
    ///
    /// # Errors
    ///
    /// As [`inspect`](Self::inspect).
    ///
    /// # Cancel safety
    ///
    /// Dropping the future changes nothing.
    pub async fn list(&self, pattern: &str, limit: usize) -> Result<Vec<Inspection>> {
        let (client, pattern) = (self.clone(), pattern.to_owned());
        let has_markers = pattern.ends_with(MARKER_SUFFIX);
        let is_wanted = move |name: &str| {
            matches(&pattern, name) && (has_markers || !name.ends_with(MARKER_SUFFIX))
        };
        engine::run(async move { client.find(is_wanted, limit).await }).await?
    }

    /// Lists all locks and all periodic jobs, by one pass over the server's names.
    pub(crate) async fn list_with_jobs(&self) -> Result<LocksAndJobs> {
        let is_wanted =
            |name: &str| !name.ends_with(MARKER_SUFFIX) || name.ends_with(periodic::MARKER_SUFFIX);
        let (mut locks, mut jobs) = (self.find(is_wanted, usize::MAX).await?, Vec::new());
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

    /// Each server's response to `INFO`, for `fencelock doctor`; empty for a backend other than
    /// Redis.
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
        self.request_within(request, self.shared.settings.response_timeout).await
    }

    async fn request_within(&self, request: Request, timeout: Duration) -> Result<Response> {
        match self.call(Command::Query(request, timeout)).await? {
            Outcome::Response(response) => Ok(*response),
            Outcome::Inspection(seen) => Ok(Response::Inspection(*seen)),
            _ => Ok(Response::Done),
        }
    }

    async fn find(
        &self,
        is_wanted: impl Fn(&str) -> bool,
        limit: usize,
    ) -> Result<Vec<Inspection>> {
        let (prefix, within) = (self.prefix(), 10 * self.shared.settings.response_timeout);
        let names = match self.request_within(Request::Names, within).await {
            Ok(Response::Names(names)) => names,
            response => return Err(why(response)),
        };
        let known = names.iter().filter_map(|name| name.strip_prefix(prefix));
        let mut names: Vec<Arc<str>> =
            known.filter(|name| is_wanted(name)).map(Arc::from).collect();
        names.sort_unstable();
        names.dedup();
        let mut found = Vec::new();
        for names in names.chunks(BATCH_SIZE) {
            let mut seen = self.inspect_all(names).await?;
            seen.retain(|lock| !lock.holders.is_empty() || lock.waiters > 0);
            seen.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            found.extend(seen);
            if found.len() >= limit {
                break;
            }
        }
        found.truncate(limit);
        Ok(found)
    }

    /// Inspects these locks, in any order. Call it on the engine.
    async fn inspect_all(&self, names: &[Arc<str>]) -> Result<Vec<Inspection>> {
        if self.shared.settings.backend.inspects_in_bulk {
            return match self.request(Request::InspectAll { names: names.to_vec() }).await {
                Ok(Response::Inspections(seen)) => Ok(seen),
                response => Err(why(response)),
            };
        }
        let mut inspections = JoinSet::new();
        for name in names {
            let (client, name) = (self.clone(), name.clone());
            inspections.spawn(async move {
                match client.request(Request::Inspect { name: name.clone() }).await {
                    Ok(Response::Inspection(seen)) => Ok(seen),
                    response => Err(why(response).at(&name)),
                }
            });
        }
        let mut seen = Vec::with_capacity(names.len());
        while let Some(result) = inspections.join_next().await {
            match result.map_err(|error| Error::unavailable(error.to_string()))? {
                // The key was a lock until recently, but holds other data now.
                Err(error) if is_wrong_type_error(&error) => {}
                result => seen.push(result?),
            }
        }
        Ok(seen)
    }
}

/// Whether a name matches a pattern with the wildcards `*` and `?`.
pub fn matches(pattern: &str, name: &str) -> bool {
    let (mut pattern, mut name) = (pattern.chars(), name.chars());
    // For backtracking: the pattern after the last `*`, and the name after the text that it
    // matched.
    let mut star = None;
    loop {
        let wanted = pattern.next();
        if wanted == Some('*') {
            star = Some((pattern.clone(), name.clone()));
            continue;
        }
        match (wanted, name.next(), &mut star) {
            (None, None, _) => return true,
            (Some(wanted), Some(letter), _) if wanted == '?' || wanted == letter => {}
            (_, Some(_), Some((behind, rest))) => {
                rest.next();
                (pattern, name) = (behind.clone(), rest.clone());
            }
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_support_shell_wildcards() {
        for (pattern, name) in [
            ("*", ""),
            ("order-*", "order-17"),
            ("*-1?-*", "a-b-17-c"),
            ("a*a", "aba"),
            ("a*a", "abaa"),
            ("a", "a"),
            ("?", "ü"),
        ] {
            assert!(matches(pattern, name), "{pattern} {name}");
        }
        for (pattern, name) in
            [("", "a"), ("order-*", "orders"), ("a*b", "abc"), ("?", "ab"), ("a", "")]
        {
            assert!(!matches(pattern, name), "{pattern} {name}");
        }
    }
}
