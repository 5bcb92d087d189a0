//! A client's settings, and the validation of locks against them. Settings never change, so a
//! native caller validates without the client's mutex.

use std::time::Duration;

use super::Lock;
use crate::base::error::{Error, Result};
use crate::base::options::{ClientOptions, LockOptions, check_name};
use crate::base::recovery_pause::RecoveryPause;
use crate::base::url::{self, Slashes, Url};
use crate::decisions::done_markers::{check_tick, job_lock_name, mark_of};
use crate::decisions::lock_order::{check_count, order};
use crate::decisions::periodic::periodic_marker_of;
use crate::protocol::Capabilities;

#[derive(Debug)]
pub(crate) struct Settings {
    /// The URL without its password.
    pub(crate) server: String,
    pub(crate) prefix: String,
    pub(crate) defaults: LockDefaults,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    pub(crate) backend: Capabilities,
    /// Whether the host [executes](super::Output::Execute) each request, in place of a protocol.
    pub(crate) is_file: bool,
}

/// The options that a client's locks get from its URL.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LockDefaults {
    pub(crate) ttl: Duration,
    pub(crate) min_replicas: u32,
    pub(crate) recovery_pause: RecoveryPause,
    pub(crate) slashes: Slashes,
}

/// Validates a URL and the options for it. The options get the URL's prefix, and the URL gets
/// the options that it has parameters for.
pub(crate) fn parse_url(url: &str, options: &mut ClientOptions) -> Result<(Url, LockDefaults)> {
    options.check()?;
    let mut url = url::parse(url)?;
    url.apply(options)?;
    options.prefix = url.prefix_with(options.prefix.take())?;
    let defaults = LockDefaults {
        ttl: url.default_ttl(),
        min_replicas: url.min_replicas(),
        recovery_pause: url.recovery_pause(),
        slashes: url.slashes(),
    };
    Ok((url, defaults))
}

impl Settings {
    pub(crate) fn new(
        server: String,
        defaults: LockDefaults,
        options: &ClientOptions,
        backend: Capabilities,
    ) -> Self {
        Self {
            server,
            prefix: options.prefix.clone().unwrap_or_default(),
            defaults,
            connect_timeout: options.connect_timeout,
            response_timeout: options.response_timeout,
            backend,
            is_file: false,
        }
    }

    /// The options of a lock that sets none.
    pub(crate) fn lock_options(&self) -> LockOptions {
        let LockDefaults { ttl, min_replicas, .. } = self.defaults;
        LockOptions { ttl, min_replicas, ..LockOptions::default() }
    }

    /// Fails with `InvalidArgument` unless a lock may have this name.
    pub(crate) fn check_name(&self, name: &str) -> Result<()> {
        check_name(&self.prefix, name)
    }

    /// Validates a lock before it is acquired.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` for an invalid name or options out of range, `Unsupported` for options
    /// that the backend lacks.
    pub(crate) fn check_lock(&self, Lock { name, options, .. }: &Lock) -> Result<()> {
        self.check_name(name)?;
        let checked = options.check().and_then(|()| {
            // Only an acquire is refused, so that an operator can still see and free such a lock.
            self.defaults.slashes.check("the name", name)?;
            self.defaults.slashes.check("the prefix", &self.prefix)?;
            options.check_adoption(&self.prefix, name)?;
            if options.once.is_some() {
                self.check_name(&mark_of(name))?;
            } else if options.every.is_some() {
                self.check_name(&periodic_marker_of(name))?;
            }
            options.check_support(self.backend.expiries)?;
            options.check_recovery_pause(self.defaults.recovery_pause.fixed_length())?;
            (self.backend.check_options)(options)
        });
        checked.map_err(|error| error.at(name))
    }

    /// Returns the lock of a job that runs once for each tick, and the result of validating it.
    pub(crate) fn once(&self, lock: &Lock, tick: &str, keep: Duration) -> (Lock, Result<()>) {
        let options = LockOptions { once: Some(keep), ..(*lock.options).clone() };
        let job = Lock::single(job_lock_name(&lock.name, tick).into(), options);
        let checked = check_tick(tick).and_then(|()| self.check_lock(&job));
        (job, checked)
    }
}

/// Returns the order in which these locks are acquired together. Each comes with its client's
/// settings.
///
/// # Errors
///
/// `InvalidArgument` if a lock is named twice, there are too many, or their options don't match.
pub(crate) fn group_order<'a>(
    locks: impl Iterator<Item = (&'a Settings, &'a Lock)> + Clone,
) -> Result<Vec<usize>> {
    let mut all = locks.clone().map(|(_, lock)| lock);
    check_count(all.clone())?;
    if let Some(first) = all.next() {
        first.check_group_options(all).map_err(Error::about_set)?;
    }
    order(locks.map(|(settings, lock)| {
        ((format!("{}{}", settings.prefix, lock.name), settings.server.clone()), lock)
    }))
}
