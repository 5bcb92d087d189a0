//! Acquires a lock for a task or a thread.

use std::sync::Arc;
use std::time::Duration;

use super::description::LockDescription;
use super::group;
use super::lease::Lease;
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::client::{AcquireParams, Command};
use crate::decisions::attempt::WaitLimit;
use crate::decisions::timeouts::timed_out;
use crate::native::{Call, Caller, Outcome};
use crate::process::engine;
use crate::process::interrupt::{Interrupt, interrupted};

/// The result of an acquire. It has no lease if a single attempt has found the lock taken.
pub(crate) type Acquired = Result<Option<Lease>>;

/// The `AcquireTimeout` error for a single attempt that found the lock taken.
pub(crate) fn busy_error() -> Error {
    timed_out(Duration::ZERO)
}

/// The parameters of an acquire that starts now.
pub(crate) fn params(wait_limit: WaitLimit) -> AcquireParams {
    AcquireParams::new(wait_limit, false, Moment::now())
}

/// The parameters of a `try_acquire` that starts now.
pub(crate) fn try_params(wait_limit: WaitLimit) -> AcquireParams {
    AcquireParams::new(wait_limit, true, Moment::now())
}

pub(crate) fn into_lease(outcome: Result<Outcome>) -> Acquired {
    Ok(if let Outcome::Lease(lease) = outcome? { Some(Lease::new(lease)) } else { None })
}

impl LockDescription {
    /// Starts to acquire this lock, without the locks of other clients.
    pub(crate) fn start(&self, params: AcquireParams, caller: Caller<'_>) -> Result<Call> {
        self.check()?;
        self.shared.start(Command::Acquire(&self.lock, params), caller)
    }

    /// Takes the lock without a request, if it lingers in this client and no caller is using it.
    pub(crate) fn take_lingering(&self, is_waiting_call: bool) -> Option<Lease> {
        self.lock.options.linger?;
        self.check().ok()?;
        self.shared.session().ok()?.take_lingering(&self.lock, is_waiting_call).map(Lease::new)
    }

    /// Acquires this lock in a task, without the locks of other clients.
    pub(super) async fn acquire_alone(&self, params: AcquireParams) -> Acquired {
        match self.take_lingering(params.wait_limit.waits()) {
            None => into_lease(self.start(params, Caller::Task)?.await),
            lease => Ok(lease),
        }
    }
}

/// Acquires a lock in a task. The caller still has to accept the lease.
pub(crate) async fn acquire(description: Arc<LockDescription>, params: AcquireParams) -> Acquired {
    let outcome = if description.others.is_empty() {
        description.acquire_alone(params).await
    } else {
        Box::pin(group::acquire(&description, params)).await
    };
    outcome.map_err(|error| error.at(&description.lock.name))
}

/// As [`acquire`], and resumes the acquire until the task can accept its lease.
pub(super) async fn acquire_accepted(
    description: Arc<LockDescription>,
    params: AcquireParams,
) -> Acquired {
    let mut outcome = acquire(description, params).await?;
    // The task may run long after the grant.
    while let Some(lease) = outcome.take_if(|lease| !lease.accept()) {
        let resumed = resume(&lease)?;
        drop(lease);
        outcome = resumed.await?;
    }
    Ok(outcome)
}

/// Resumes the acquire of a lease that was not accepted, and releases what is left of the lease.
/// Dropping the future cancels the acquire.
pub(crate) fn resume(lease: &Lease) -> Result<Boxed<'static, Acquired>> {
    let name = lease.name().to_owned();
    let Some(group) = lease.group.clone() else {
        let call = lease.handle.resume()?;
        return Ok(Box::pin(
            async move { into_lease(call.await).map_err(|error| error.at(&name)) },
        ));
    };
    lease.handle.give_back(None);
    while lease.take_other().is_some() {}
    Ok(Box::pin(group.resume()))
}

/// Acquires on the calling thread.
pub(crate) fn acquire_blocking(
    description: &Arc<LockDescription>,
    params: AcquireParams,
    mut interrupt: Option<Interrupt<'_>>,
) -> Acquired {
    let mut outcome = if !description.others.is_empty() {
        engine::block_on_with(acquire(description.clone(), params), reborrow(&mut interrupt))?
    } else if let Some(lease) = description.take_lingering(params.wait_limit.waits()) {
        return Ok(Some(lease));
    } else {
        let call = description.start(params, Caller::Thread { stays: true });
        let outcome = into_lease(call.and_then(|call| call.block(reborrow(&mut interrupt))));
        outcome.map_err(|error| match description.sole_name() {
            // An interrupt does not know for which of several locks the caller waited.
            None if error.kind() == ErrorKind::Cancelled => interrupted(),
            _ => error.at(&description.lock.name),
        })?
    };
    // The process may have been stopped since the grant.
    while let Some(lease) = outcome.take_if(|lease| !lease.accept()) {
        let resumed = resume(&lease)?;
        drop(lease);
        outcome = engine::block_on_with(resumed, reborrow(&mut interrupt))?;
    }
    Ok(outcome)
}

fn reborrow<'a>(interrupt: &'a mut Option<Interrupt<'_>>) -> Option<Interrupt<'a>> {
    interrupt.as_mut().map(|interrupt| &mut **interrupt as Interrupt<'_>)
}
