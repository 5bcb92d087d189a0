//! Credentials that rotate. The program's function returns them, and a cache hands them to the
//! protocol, which can't wait for that function.
//!
//! Before each new connection, a driver calls [`CredentialCache::prepare`]. It runs the function
//! away from the engine, and passes the result to [`CredentialCache::store`].
//!
//! While the function is slow, a connection tries the last credentials. If the server refuses them,
//! the protocol tells the cache, and connects again. That connection waits for the function.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::log::log;
use crate::base::options::ClientOptions;
use crate::base::sync::Mutex;

/// How long a result also serves further connections, which often open together.
const FRESH_FOR: Duration = Duration::from_millis(250);
/// How long a connection waits for the function before it tries earlier credentials, which may
/// still work. A longer wait would let a function that hangs cost short leases.
const WAIT_FOR_NEWER: Duration = Duration::from_millis(500);
/// After this time, a call that has not returned no longer prevents another one. It is short enough
/// for a lease to survive one call that hangs.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout grows with each call that hangs, as each keeps a thread, up to this time.
const MAX_CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A user and a password, as the function of [`ClientOptions::credentials`] returns them. `Debug`
/// hides the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) user: Option<String>,
    pub(crate) password: String,
}

impl Credentials {
    /// A user with a password or an access token. An empty user stands for the URL's.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: Some(user.into()).filter(|user| !user.is_empty()), password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The program's function. An error is the text of its failure.
pub(crate) type CredentialFunction = Arc<dyn Fn() -> Result<Credentials, String> + Send + Sync>;

/// Where a client's credentials come from.
#[derive(Clone)]
pub(crate) enum CredentialSource {
    Function(CredentialFunction),
    /// The host of a portable client calls the function.
    Host,
}

// Programs pass `ClientOptions` into `catch_unwind`. The function runs on a thread of its own, so a
// panic in their closure can't interrupt it.
impl UnwindSafe for CredentialSource {}
impl RefUnwindSafe for CredentialSource {}

impl fmt::Debug for CredentialSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialSource")
    }
}

impl ClientOptions {
    /// A function that returns the user and the password for Redis or PostgreSQL, in place of the
    /// URL's; on Kubernetes, the password is the bearer token. Use it for passwords that rotate,
    /// and for tokens of IAM, Entra or Vault.
    ///
    /// The function is called before new connections are opened, on a thread of its own, and may
    /// block. Let it cache a token for as long as that is valid. If it fails, or takes more than
    /// 500 ms, its last result is used. If the server refuses that, the client waits for the
    /// function within its time limits. A refused login is retried, so leases survive a rotation.
    /// The function runs with the signal mask of the thread that has created the client.
    ///
    /// ```
    /// use fencelock::{ClientOptions, Credentials};
    /// let options = ClientOptions::new().credentials(|| {
    ///     std::fs::read_to_string("/run/secrets/token").map(|token| Credentials::new("app", token))
    /// });
    /// # let _ = options;
    /// ```
    pub fn credentials<E: fmt::Display>(
        mut self,
        function: impl Fn() -> Result<Credentials, E> + Send + Sync + 'static,
    ) -> Self {
        let function = move || function().map_err(|error| error.to_string());
        self.credentials = Some(CredentialSource::Function(Arc::new(function)));
        self
    }

    /// For a portable client: the host supplies credentials whenever the client asks for them.
    #[doc(hidden)]
    pub fn credentials_from_host(mut self) -> Self {
        self.credentials = Some(CredentialSource::Host);
        self
    }

    /// Returns the options for one session, with an empty cache if there is a function.
    pub(crate) fn with_credential_cache(&self) -> Self {
        Self { credential_cache: self.credentials.as_ref().map(|_| Arc::default()), ..self.clone() }
    }

    /// Fails if there is a function, which this backend can't use.
    pub(crate) fn refuse_credentials(&self, backend: &str) -> Result<()> {
        if self.credentials.is_none() {
            return Ok(());
        }
        let what = format!("the option credentials does not work on {backend}");
        let advice = "leave it out, or use Redis, PostgreSQL or Kubernetes";
        Err(Error::new(ErrorKind::Unsupported, what, advice))
    }
}

/// The last results of the function, for one session.
#[derive(Debug, Default)]
pub(crate) struct CredentialCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    credentials: Option<Credentials>,
    /// Why the last call has failed, if it has.
    failure: Option<String>,
    stored_at: Option<Moment>,
    /// The number of the last call that has returned.
    stored_call: u32,
    last_call: u32,
    /// When the last call began, while it runs.
    running_since: Option<Moment>,
    /// Whether the last login got its credentials while a call was running.
    was_login_early: bool,
    /// Whether a server has refused `credentials`, so that trying them again is a last resort.
    is_refused: bool,
}

impl State {
    /// How long the last call may run before another one begins beside it.
    fn call_timeout(&self) -> Duration {
        (CALL_TIMEOUT * (self.last_call - self.stored_call)).min(MAX_CALL_TIMEOUT)
    }
}

/// What a driver does before it opens a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refresh {
    /// The number of the call to start; `None` if one is running.
    pub(crate) call: Option<u32>,
    /// Until when the connection waits for a result.
    pub(crate) until: Moment,
    /// Whether the connection is opened at `until`. Otherwise it is prepared again then, which
    /// replaces a call that hangs.
    pub(crate) is_last_wait: bool,
}

impl CredentialCache {
    /// Plans a connection that has to be open by `deadline`; `None` if it need not wait.
    pub(crate) fn prepare(&self, deadline: Moment, now: Moment) -> Option<Refresh> {
        let mut state = self.0.lock();
        if state.stored_at.is_some_and(|at| now.since(at) < FRESH_FOR) {
            return None;
        }
        let timeout = state.call_timeout();
        let is_running = state.running_since.is_some_and(|since| now.since(since) < timeout);
        if !is_running {
            (state.last_call, state.running_since) = (state.last_call + 1, Some(now));
        }
        let (left, since) = (deadline.since(now), state.running_since.unwrap_or(now));
        // Leave time for the login, or for an error that names the function, and not the server.
        let latest = now + left / 10 * 9;
        let (until, is_last_wait) = if state.credentials.is_none() {
            (latest, true)
        } else if state.is_refused {
            let next_call = since + state.call_timeout();
            (latest.min(next_call), latest <= next_call)
        } else {
            // The wait counts from the call, so that a function that hangs delays no retry.
            ((since + WAIT_FOR_NEWER).min(now + left / 2), true)
        };
        Some(Refresh { call: (!is_running).then_some(state.last_call), until, is_last_wait })
    }

    /// Notes that a server has refused a login. Returns whether that login did not wait for the
    /// function, so that another connection may succeed.
    pub(crate) fn note_refusal(&self) -> bool {
        let mut state = self.0.lock();
        let has_newer =
            state.was_login_early && state.running_since.is_none() && state.failure.is_none();
        state.is_refused = !has_newer;
        state.was_login_early
    }

    /// As [`note_refusal`](Self::note_refusal), if a connection's error is a refused login.
    pub(crate) fn note_login_error(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::Denied && error.is_retryable() && self.note_refusal()
    }

    /// Stores the result of a call, unless a later call has returned first.
    pub(crate) fn store(&self, call: u32, result: Result<Credentials, String>, now: Moment) {
        let has_nul = |new: &Credentials| {
            new.password.contains('\0') || new.user.as_ref().is_some_and(|user| user.contains('\0'))
        };
        let result = result.and_then(|new| {
            if has_nul(&new) { Err("its result has a NUL character".to_owned()) } else { Ok(new) }
        });
        let mut state = self.0.lock();
        if call <= state.stored_call || call > state.last_call {
            return;
        }
        (state.stored_call, state.stored_at) = (call, Some(now));
        if call == state.last_call {
            state.running_since = None;
        }
        match result {
            Ok(new) => {
                (state.credentials, state.failure, state.is_refused) = (Some(new), None, false);
            }
            Err(why) => {
                let is_news = state.failure.replace(why.clone()).is_none();
                let has_fallback = state.credentials.is_some();
                drop(state);
                if is_news && has_fallback {
                    log!(
                        warn,
                        "the credentials function failed, so its last result is used: {why}"
                    );
                }
            }
        }
    }

    /// Returns the newest credentials, for a login.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the function has never returned any.
    pub(crate) fn get(&self) -> Result<Credentials> {
        let mut state = self.0.lock();
        state.was_login_early = state.running_since.is_some();
        state.credentials.clone().ok_or_else(|| {
            let what = match &state.failure {
                Some(why) => format!("the credentials function failed: {why}"),
                None => "the credentials function did not return in time".to_owned(),
            };
            Error::unavailable(what).advise("check that function and its service, then try again")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(0) + Duration::from_millis(ms)
    }

    fn password(cache: &CredentialCache) -> String {
        cache.get().unwrap().password
    }

    #[test]
    fn connections_that_open_together_share_one_call() {
        let cache = CredentialCache::default();
        assert_eq!(
            cache.prepare(at(5000), at(0)),
            Some(Refresh { call: Some(1), until: at(4500), is_last_wait: true })
        );
        assert_eq!(cache.prepare(at(5000), at(0)).unwrap().call, None);
        assert!(cache.get().unwrap_err().to_string().contains("did not return in time"));
        cache.store(1, Ok(Credentials::new("", "one")), at(10));
        assert_eq!(cache.prepare(at(5000), at(200)), None);
        assert_eq!(
            cache.prepare(at(5300), at(300)),
            Some(Refresh { call: Some(2), until: at(800), is_last_wait: true })
        );
    }

    #[test]
    fn a_connection_waits_for_a_slow_call_only_while_the_last_result_is_refused() {
        let cache = CredentialCache::default();
        let wait = |deadline, now| {
            let Refresh { call, until, is_last_wait } =
                cache.prepare(at(deadline), at(now)).unwrap();
            (call, until, is_last_wait)
        };
        wait(5000, 0);
        cache.store(1, Ok(Credentials::new("", "old")), at(0));
        assert_eq!(wait(6000, 1000), (Some(2), at(1500), true));
        assert_eq!(password(&cache), "old");
        assert!(cache.note_refusal());
        assert_eq!(wait(6000, 1500), (None, at(3000), false));
        assert_eq!(wait(6000, 3000), (Some(3), at(5700), true));
        cache.store(2, Ok(Credentials::new("", "new")), at(4000));
        assert_eq!(wait(10_000, 5000), (Some(4), at(5500), true));
    }

    #[test]
    fn a_refused_login_is_worth_repeating_only_if_it_did_not_wait_for_the_function() {
        let cache = CredentialCache::default();
        cache.prepare(at(5000), at(0));
        cache.store(1, Ok(Credentials::new("", "wrong")), at(0));
        password(&cache);
        assert!(!cache.note_refusal());
        // The call returns between the login and its refusal, which is not about the new result.
        cache.prepare(at(6000), at(1000));
        password(&cache);
        cache.store(2, Ok(Credentials::new("", "right")), at(1600));
        assert!(cache.note_refusal());
        assert_eq!(cache.prepare(at(7000), at(2000)).unwrap().until, at(2500));
    }

    #[test]
    fn a_failure_keeps_the_last_result() {
        let cache = CredentialCache::default();
        cache.prepare(at(5000), at(0));
        cache.store(1, Err("no vault".to_owned()), at(0));
        assert!(cache.get().unwrap_err().to_string().contains("failed: no vault"));
        for (call, result) in [(2, Ok("one")), (3, Err("down")), (4, Ok("a\0b"))] {
            let now = at(u64::from(call) * 1000);
            cache.prepare(at(9000), now);
            cache.store(call, result.map(|new| Credentials::new("", new)).map_err(Into::into), now);
            assert_eq!(password(&cache), "one");
        }
    }

    #[test]
    fn a_call_that_hangs_is_replaced_and_its_late_result_ignored() {
        let cache = CredentialCache::default();
        cache.prepare(at(5000), at(0));
        assert_eq!(cache.prepare(at(20_000), at(10_000)).unwrap().call, Some(2));
        cache.store(2, Ok(Credentials::new("", "new")), at(10_000));
        cache.store(1, Ok(Credentials::new("", "old")), at(11_000));
        assert_eq!(password(&cache), "new");
    }

    #[test]
    fn calls_that_hang_are_replaced_soon_at_first_and_then_every_ten_seconds() {
        let cache = CredentialCache::default();
        let is_called = |second: &u64| {
            cache.prepare(at(second * 1000 + 5000), at(second * 1000)).unwrap().call.is_some()
        };
        assert_eq!((0..50).filter(is_called).collect::<Vec<_>>(), [0, 2, 6, 12, 20, 30, 40]);
    }

    #[test]
    fn debug_hides_the_password() {
        assert!(!format!("{:?}", Credentials::new("app", "canary")).contains("canary"));
    }
}
