//! `ZooKeeper`: a lock is a node, its claims are numbered nodes under it, and the first holds the
//! lock (`docs/stores/zookeeper.md`).
//!
//! - `session` keeps a session alive, and knows until when its leases are valid.
//! - `sessions` tracks a client's sessions and claims, and `quota` limits the claims per session.
//! - `contender` is one claim in a queue, and `slots` takes its slot of a semaphore.
//! - `creation` creates a claim's node, and `acl` chooses who may use it.
//! - `names` has the node layouts, which are shared with Curator and kazoo.
//!
//! This file maps requests to them. All of it runs on [`tasks`], without a socket, a thread or a
//! clock.

mod acl;
pub(crate) mod connection;
mod contender;
mod creation;
mod ensemble;
mod errors;
mod fence;
mod inspect;
mod jute;
mod label;
mod names;
pub(crate) mod protocol;
mod queue;
mod quota;
mod report;
mod reservations;
mod session;
mod sessions;
mod slots;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub(crate) use self::ensemble::Ensemble;
use self::names::{lock_node, root_node};
use self::protocol::Code;
use self::session::Failure;
pub(crate) use self::sessions::EnsembleClient;
use super::tasks::{self, Service};
use super::{Answer, Capabilities, Claim, Released, Request, Response};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::{ExpirySupport, needs_redis};
use crate::base::options::LockOptions;

impl Service for EnsembleClient {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            name: "zookeeper",
            lingers: false,
            expiries: ExpirySupport::Session,
            inspects_in_bulk: false,
            expires_leases: false,
            max_set_size: 1,
            check_options,
        }
    }

    /// Splits a renewal by session, so that a silent session delays no lease of another.
    fn split(&self, request: Request) -> Vec<Request> {
        match request {
            Request::Extend { claims } if claims.len() > 1 => {
                let groups = self.group_by_session(&claims);
                groups.into_iter().map(|claims| Request::Extend { claims }).collect()
            }
            request => vec![request],
        }
    }

    fn call(
        self: Arc<Self>,
        request: Request,
        deadline: Moment,
    ) -> Boxed<'static, Result<Response>> {
        Box::pin(async move {
            let claim =
                if let Request::Attempt { claim, .. } = &request { Some(&**claim) } else { None };
            let mut on_cancel = WithdrawOnDrop { client: &self, claim };
            let response = tasks::timeout_at(deadline, self.serve(&request, deadline)).await;
            on_cancel.claim = None;
            response.unwrap_or_else(|_| Err(self.timeout_error().maybe_done()))
        })
    }

    fn close(self: Arc<Self>) -> Boxed<'static, ()> {
        Box::pin(async move { self.close_sessions().await })
    }
}

fn check_options(options: &LockOptions) -> Result<()> {
    if !options.is_job() {
        return Ok(());
    }
    Err(unsupported(
        "`once` and `every` don't work on ZooKeeper, which forgets a finished job when its client closes",
        "run such jobs with locks on another backend, such as Redis or PostgreSQL",
    ))
}

fn unsupported(what: &'static str, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, what, advice)
}

/// Withdraws the claim of an attempt that is cancelled.
struct WithdrawOnDrop<'a> {
    client: &'a EnsembleClient,
    /// `None` for other requests, and once the attempt has its response.
    claim: Option<&'a Claim>,
}

impl Drop for WithdrawOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(claim) = self.claim {
            self.client.delete_in_background(&claim.token);
        }
    }
}

impl EnsembleClient {
    async fn serve(&self, request: &Request, deadline: Moment) -> Result<Response> {
        match request {
            Request::Connect => self.connect(deadline).await.map(|()| Response::Done),
            Request::Attempt { claim, queue } => {
                self.acquire(claim, *queue, deadline).await.map(Response::Attempt)
            }
            Request::Poll { claims } => self.poll(claims).await.map(Response::Poll),
            Request::Withdraw { claim } => {
                self.delete_node(&claim.token).await.map(|_| Response::Done)
            }
            Request::Release { claim } => {
                let was_held = self.delete_node(&claim.token).await?;
                Ok(Response::Released(if was_held { Released::Freed } else { Released::NotHeld }))
            }
            Request::RetryRelease { claim } => {
                let was_held = self.delete_node(&claim.token).await?;
                Ok(Response::Released(if was_held { Released::Freed } else { Released::Unknown }))
            }
            Request::Extend { claims } => {
                let extended = self.extend(claims, deadline).await;
                Ok(Response::Extended(claims.iter().cloned().zip(extended).collect()))
            }
            Request::Inspect { name } | Request::InspectOwn { name } | Request::Follow { name } => {
                let (session, lock) = (self.any_session().await?, self.lock_node(name));
                let inspection = inspect::inspect(&session, name, &lock).await;
                inspection.map(Response::Inspection).map_err(|failure| failure.into_error(&lock))
            }
            Request::Waiters { name } => {
                let (session, lock) = (self.any_session().await?, self.lock_node(name));
                let waiters = inspect::waiters(&session, &lock).await;
                waiters.map(Response::Waiters).map_err(|failure| failure.into_error(&lock))
            }
            Request::Names(_) => {
                let (session, chroot) = (self.any_session().await?, &self.ensemble.url.chroot);
                let root = root_node(chroot);
                let names = inspect::names(&session, root).await;
                names.map(Response::Names).map_err(|failure| failure.into_error(root))
            }
            Request::ForceRelease { name } => self.force_release(name).await.map(Response::forced),
            Request::Drain => {
                self.drain().await;
                Ok(Response::Done)
            }
            // Only the command reads the reports, so they stay out of the WebAssembly module.
            Request::Info if cfg!(target_family = "wasm") => Ok(Response::Info(Vec::new())),
            Request::Info => Ok(Response::Info(report::reports(&self.ensemble, deadline).await)),
            Request::LetLapse { claim } => {
                self.delete_after_ttl(claim);
                Ok(Response::Done)
            }
            Request::FenceRefresh { .. } => Ok(Response::FenceRefresh(None)),
            Request::Expire(_) => Err(needs_redis("an expiry that the server owns")),
            Request::ReleaseAll { .. } | Request::ExpireAll { .. } => {
                Err(crate::protocol::no_sets())
            }
            Request::InspectAll { .. } => {
                Err(unsupported("ZooKeeper can't inspect locks in bulk", "inspect each lock"))
            }
            Request::ReleaseHolder { .. } => Err(unsupported(
                "this backend can't release a lock by its holder's id",
                "use force_release",
            )),
            Request::Replicate { .. } => Err(unsupported(
                "min_replicas works only on Redis",
                "leave it out: ZooKeeper has each lock on a majority of its servers, a file on its \
                 disk",
            )),
        }
    }

    /// Makes an attempt. A caller that is willing to queue also waits for an election to end.
    async fn acquire(&self, claim: &Arc<Claim>, queue: bool, deadline: Moment) -> Result<Answer> {
        if queue {
            self.connect(deadline).await?;
        }
        self.attempt(claim, queue).await
    }

    /// Deletes the nodes of a lock's holders; returns whether there was one.
    async fn force_release(&self, name: &str) -> Result<bool> {
        let (session, lock) = (self.any_session().await?, self.lock_node(name));
        let queue =
            session.current_queue(&lock).await.map_err(|failure| failure.into_error(&lock))?;
        if let Some(node) = queue.node_of_other_recipe() {
            return Err(errors::other_recipe_error(&lock, node));
        }
        let mut was_held = false;
        for holder in queue.holders() {
            match session.request(protocol::Request::Delete(format!("{lock}/{holder}"))).await {
                Ok(_) => was_held = true,
                Err(Failure::Refused(Code::NO_NODE)) => {}
                Err(failure) => return Err(failure.into_error(&lock)),
            }
        }
        Ok(was_held)
    }

    fn lock_node(&self, name: &str) -> String {
        lock_node(&self.ensemble.url.chroot, &format!("{}{name}", self.prefix))
    }
}
