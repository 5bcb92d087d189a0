//! Kubernetes: a lock is a Lease, which clients change by guarded patches
//! (`docs/stores/kubernetes.md`). The server ends no lease and grants nothing, so each waiter
//! decides when it may take the lock.
//!
//! - `cluster` has the settings, `http` a connection, and `api` sends requests on a pool of them.
//!   `version` refuses old servers, and `denials` decides whether a 403 will pass.
//! - `record` parses a Lease, `patches` builds the writes, and `takeover` says who may take it.
//! - `locks` remembers what this client has seen of each Lease, and `watch` keeps that current.
//! - `claims` acquires and withdraws, `holding` renews and releases, and `tidy` deletes old Leases.
//!   `holder_watch` tells a holder of its loss.
//!
//! This file maps requests to them. All of it runs on [`tasks`](super::tasks), without a socket, a
//! thread or a clock.

mod api;
mod claims;
mod cluster;
mod denials;
mod errors;
mod holder_watch;
mod holding;
mod http;
mod inspect;
mod locks;
mod names;
mod patches;
mod record;
#[cfg(test)]
mod retry_tests;
mod server_clock;
mod takeover;
#[cfg(test)]
mod tests;
mod tidy;
mod version;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::oneshot;

use self::api::Api;
use self::claims::Entry;
pub(crate) use self::cluster::Cluster;
use self::errors::unsupported;
use self::locks::{Lock, Locks};
use super::tasks::{InFlight, Service, Tasks, now, spawn, timeout_at, withdraw};
use super::withdrawal::Withdrawal;
use super::{Answer, Capabilities, Claim, Protocol, Request, Response};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, Result};
use crate::base::expiry::{ExpirySupport, needs_redis};
use crate::base::options::{ClientOptions, LockOptions};

/// How long a change of a Lease may take, even if its caller waits less. To break it off would
/// cost the connection, and leave its outcome unknown.
const MIN_CHANGE_TIME: Duration = Duration::from_secs(1);

/// The Kubernetes backend of one client.
#[derive(Debug)]
struct Leases {
    api: Api,
    /// The name of this host, which follows the id in a `holderIdentity`.
    host: Option<String>,
    locks: Locks,
    /// Whether any request about a lock's Lease has been permitted.
    was_permitted: AtomicBool,
    /// Whether the latest request about a lock's Lease has failed.
    is_failing: AtomicBool,
    watching: watch::Watching,
    tidying: tidy::Tidying,
    /// The background work that closing the client waits for.
    background: InFlight,
}

/// The protocol for one session of a client. It connects at the first request.
pub(crate) fn protocol(cluster: Arc<Cluster>, options: &ClientOptions) -> Box<dyn Protocol> {
    Box::new(Tasks::new(Arc::new(Leases {
        host: cluster.own_host(),
        watching: watch::Watching::new(),
        api: Api::new(cluster, options),
        locks: Locks::new(options.prefix.clone().unwrap_or_default()),
        was_permitted: AtomicBool::new(false),
        is_failing: AtomicBool::new(false),
        tidying: tidy::Tidying::default(),
        background: InFlight::default(),
    })))
}

impl Service for Leases {
    const BATCHES_RENEWALS: bool = false;

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            name: "kubernetes",
            lingers: false,
            expiries: ExpirySupport::Lease,
            inspects_in_bulk: false,
            expires_leases: false,
            max_set_size: 1,
            check_options,
        }
    }

    /// Splits a renewal by lease, as each is a request of its own.
    fn split(&self, request: Request) -> Vec<Request> {
        match request {
            Request::Extend { claims } if claims.len() > 1 => {
                claims.into_iter().map(|claim| Request::Extend { claims: vec![claim] }).collect()
            }
            request => vec![request],
        }
    }

    fn call(
        self: Arc<Self>,
        request: Request,
        deadline: Moment,
    ) -> Boxed<'static, Result<Response>> {
        Box::pin(async move { self.serve(request, deadline).await })
    }

    fn close(self: Arc<Self>) -> Boxed<'static, ()> {
        Box::pin(async move { self.api.close() })
    }
}

fn check_options(options: &LockOptions) -> Result<()> {
    const ONE_HOLDER: &str = "leave it out, as a Lease has one holder, or use another backend";
    Err(if options.shared {
        unsupported("shared (a lock for readers)", ONE_HOLDER)
    } else if options.slots.is_some() {
        unsupported("slots", ONE_HOLDER)
    } else if options.linger.is_some() {
        unsupported("linger", "leave it out, and keep busy locks on another backend")
    } else if options.min_replicas > 0 {
        no_replicas()
    } else if options.once.is_some_and(|keep| keep.as_secs() < 60) {
        let advice = "give a longer time, as a finished job is remembered for 10 s longer";
        unsupported("a job's keep below a minute (--once-every below two)", advice)
    } else if options.every.is_some_and(|period| period.as_secs() < 5) {
        let advice = "give a longer period, as the API server tells its time only in seconds";
        unsupported("a period below 5 s", advice)
    } else if options.expiry.is_some() {
        unsupported("a fixed expiry", "use a lease with a TTL: the API server ends no lock itself")
    } else {
        return Ok(());
    })
}

fn no_replicas() -> Error {
    unsupported("min_replicas", "leave it out: a majority of etcd's members has each lock")
}

impl Leases {
    async fn serve(self: &Arc<Self>, request: Request, deadline: Moment) -> Result<Response> {
        Ok(match request {
            Request::Connect => self.api.version(deadline).await.map(|_| Response::Done)?,
            Request::Attempt { claim, queue } => {
                Response::Attempt(self.attempt(claim, queue, deadline).await?)
            }
            Request::Poll { claims } => {
                let Some(first) = claims.first() else { return Ok(Response::Poll(Vec::new())) };
                let lock = self.locks.get(&first.name);
                let poll = |this: Arc<Self>, lock: Arc<Lock>, deadline| async move {
                    this.poll(&lock, &claims, deadline).await
                };
                Response::Poll(self.in_order(lock, deadline, poll).await?)
            }
            Request::Withdraw { claim } => {
                self.cancel(&claim, deadline).await.map(|()| Response::Done)?
            }
            Request::Release { claim } => self.release_in_order(claim, false, deadline).await?,
            Request::RetryRelease { claim } => self.release_in_order(claim, true, deadline).await?,
            Request::Extend { claims } => {
                let mut renewed = Vec::new();
                for claim in claims {
                    let lease = self.renew(&self.locks.get(&claim.name), &claim, deadline).await;
                    renewed.push((claim, lease.map(|lease| lease.map(|lease| lease.until))));
                }
                Response::Extended(renewed)
            }
            Request::ForceRelease { name } => {
                Response::forced(self.force_release(&name, None, deadline).await?)
            }
            Request::ReleaseHolder { name, holder } => {
                Response::forced(self.force_release(&name, Some(&holder), deadline).await?)
            }
            Request::Inspect { name } | Request::InspectOwn { name } => {
                Response::Inspection(self.inspect(&name, deadline).await?)
            }
            Request::Follow { name } => Response::Inspection(self.follow(&name, deadline).await?),
            Request::Waiters { name } => Response::Waiters(self.waiters(&name, deadline).await?),
            Request::Names(_) => Response::Names(self.names(deadline).await?),
            Request::Info => Response::Info(vec![self.info(deadline).await?]),
            Request::Drain => {
                self.background.drained().await;
                Response::Done
            }
            Request::LetLapse { claim } => {
                self.locks.get(&claim.name).state().stop_holder_watch(&claim.token);
                Response::Done
            }
            Request::FenceRefresh { .. } => Response::FenceRefresh(None),
            Request::Replicate { .. } => return Err(no_replicas()),
            Request::Expire(_) => return Err(needs_redis("an expiry that the server owns")),
            Request::ReleaseAll { .. } | Request::ExpireAll { .. } => {
                return Err(crate::protocol::no_sets());
            }
            Request::InspectAll { .. } => {
                return Err(unsupported("inspecting locks in bulk", "inspect each lock"));
            }
        })
    }

    /// Makes a change after this client's earlier changes of the lock. HTTP has no order across
    /// connections, so a withdrawal could otherwise overtake its attempt.
    ///
    /// Once `change` has been called, it runs to its end even if this future is dropped.
    async fn in_order<T, F>(
        self: &Arc<Self>,
        lock: Arc<Lock>,
        deadline: Moment,
        change: impl FnOnce(Arc<Self>, Arc<Lock>, Moment) -> F,
    ) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let order = timeout_at(deadline, lock.order.clone().lock_owned()).await;
        let order = order.map_err(|_| self.api.silent())?;
        let change = change(self.clone(), lock.clone(), deadline.max(now() + MIN_CHANGE_TIME));
        let ((sender, outcome), guard) = (oneshot::channel(), self.background.guard());
        spawn(async move {
            let result = change.await;
            if result.is_err() {
                lock.state().distrust();
            }
            drop((sender.send(result), order, guard));
        });
        match timeout_at(deadline, outcome).await {
            Ok(Ok(result)) => result,
            _ => Err(self.api.silent().maybe_done()),
        }
    }

    async fn attempt(
        self: &Arc<Self>,
        claim: Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Result<Answer> {
        let (lock, entry) =
            (self.locks.get(&claim.name), if queue { Entry::Join } else { Entry::Try });
        let mut on_cancel = WithdrawOnDrop { leases: self, claim: None };
        let advance = |this: Arc<Self>, lock: Arc<Lock>, deadline| {
            on_cancel.claim = Some(claim.clone());
            async move { this.advance(&lock, &claim, entry, deadline).await }
        };
        let answer = self.in_order(lock, deadline, advance).await;
        on_cancel.claim = None;
        answer
    }

    async fn cancel(self: &Arc<Self>, claim: &Claim, deadline: Moment) -> Result<()> {
        let (lock, id) = (self.locks.get(&claim.name), names::id_of(&claim.token));
        lock.state().leaving.insert(id.clone(), false);
        let claim_token = claim.token;
        let leave = |this: Arc<Self>, lock: Arc<Lock>, deadline| async move {
            lock.state().stop_holder_watch(&claim_token);
            this.leave(&lock, &id, deadline).await
        };
        self.in_order(lock, deadline, leave).await
    }

    async fn release_in_order(
        self: &Arc<Self>,
        claim: Arc<Claim>,
        was_sent: bool,
        deadline: Moment,
    ) -> Result<Response> {
        let lock = self.locks.get(&claim.name);
        lock.state().stop_holder_watch(&claim.token);
        let release = |this: Arc<Self>, lock: Arc<Lock>, deadline| async move {
            this.release(&lock, &claim, was_sent, deadline).await
        };
        self.in_order(lock, deadline, release).await.map(Response::Released)
    }
}

/// Withdraws the claim of an attempt that is cancelled.
struct WithdrawOnDrop<'a> {
    leases: &'a Arc<Leases>,
    /// `None` before the attempt has begun, and once it has its response.
    claim: Option<Arc<Claim>>,
}

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        // A done marker is true if the server has stored it, so it is never withdrawn.
        let Some(claim) = self.claim.take().filter(|claim| !claim.is_marker) else { return };
        let (leases, guard) = (self.leases.clone(), self.leases.background.guard());
        spawn(async move {
            let (lock, failures) = (leases.locks.get(&claim.name), leases.api.lost_writes());
            drop(lock.order.lock().await);
            // A write without a response may still reach the server after the withdrawal.
            let straggles = leases.api.lost_writes() != failures;
            let withdrawal = Withdrawal::new(claim.ttl(), straggles, now());
            let cancel = |deadline| Box::pin(leases.cancel(&claim, deadline)) as _;
            withdraw(&claim, withdrawal, guard, cancel).await;
        });
    }
}
