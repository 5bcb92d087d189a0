//! PostgreSQL: functions on the server decide (`sql/`), and each call is one transaction
//! (`docs/stores/postgres.md`).
//!
//! - `wire` encodes and decodes the messages, and `connection` sends and receives them.
//! - `login` and `opening` prepare a connection for locks.
//! - `link` keeps a connection open for the calls in its `queue`, with a `replacement` if it dies.
//! - `statements` builds the calls, `transaction` frames them, and `replies` parses the results.
//! - `calls`, `releases`, `renewals`, `reclaims` and `extensions` retry calls, and this file maps
//!   requests to them.
//! - `group_commit` lets durable calls share a wait for the disk, and `hedging` repeats a slow call on
//!   the spare link.
//!
//! All of it runs on [`tasks`](super::tasks), without a socket, a thread or a clock.

mod calls;
mod channel_binding;
mod connection;
mod database;
mod errors;
mod extensions;
mod grants;
mod group_commit;
mod hedging;
mod link;
mod listing;
mod login;
mod opening;
mod passfile;
mod queue;
mod reclaims;
mod releases;
mod renewals;
mod replacement;
mod replies;
pub(crate) mod schema;
mod scram;
mod spare;
mod statements;
#[cfg(test)]
mod tests;
mod transaction;
mod unanswered;
pub(crate) mod wire;

use std::sync::Arc;

use self::calls::PostgresService;
pub(crate) use self::database::Database;
use self::link::{Link, LinkContext};
use self::queue::Failure;
use self::statements::{Call, waits_for_disk};
use super::tasks::{Service, Tasks};
use super::{Capabilities, Claim, Inspection, Protocol, Request, Response};
use crate::base::Boxed;
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::{ExpirySupport, needs_redis};
use crate::base::options::{ClientOptions, LockOptions};

const CAPABILITIES: Capabilities = Capabilities {
    name: "postgresql",
    lingers: false,
    expiries: ExpirySupport::Lease,
    inspects_in_bulk: true,
    expires_leases: true,
    // Each new name takes an advisory lock until the commit, of which a server has a few thousand.
    max_set_size: 200,
    check_options,
};

/// The protocol for one session of a client. It connects at the first request.
pub(crate) fn protocol(database: Arc<Database>, options: &ClientOptions) -> Box<dyn Protocol> {
    Box::new(Tasks::new(Arc::new(PostgresService::new(LinkContext {
        database,
        credentials: options.credential_cache.clone(),
        prefix: options.prefix.clone().unwrap_or_default(),
        connect_timeout: options.connect_timeout,
        response_timeout: options.response_timeout,
        grants: grants::Grants::default(),
        report: crate::base::sync::Mutex::default(),
        spare_status: spare::SpareStatus::default(),
    }))))
}

impl std::fmt::Debug for PostgresService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Postgres({})", self.context.database)
    }
}

impl Service for PostgresService {
    fn allows_spare(&self) -> bool {
        !self.context.spare_status.has_failed()
    }

    fn capabilities(&self) -> Capabilities {
        CAPABILITIES
    }

    /// Renews short leases first and apart from long ones, whose transaction keeps its rows locked
    /// while it waits for the disk or for a replica.
    fn split(&self, request: Request) -> Vec<Request> {
        match request {
            Request::Extend { claims } if claims.len() > 1 => {
                let (long, short): (Vec<_>, _) =
                    claims.into_iter().partition(|claim| waits_for_disk(claim));
                let parts = [short, long].into_iter().filter(|claims| !claims.is_empty());
                parts.map(|claims| Request::Extend { claims }).collect()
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
        Box::pin(async move {
            self.main.close().await;
            self.spare.close().await;
        })
    }
}

fn check_options(options: &LockOptions) -> Result<()> {
    if options.linger.is_some() {
        let advice = "leave it out: callers would share a fence, which check can't tell apart";
        Err(unsupported("linger", advice))
    } else if options.min_replicas > 0 {
        Err(no_replicas())
    } else {
        Ok(())
    }
}

fn no_replicas() -> Error {
    unsupported("min_replicas", "leave it out: after a fail-over, holders claim their leases back")
}

fn unsupported(option: &str, advice: &'static str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("{option} does not work on PostgreSQL"), advice)
}

impl PostgresService {
    async fn serve(self: &Arc<Self>, request: Request, deadline: Moment) -> Result<Response> {
        Ok(match request {
            Request::Connect => {
                self.main.send(None, deadline).outcome().await.map_err(Failure::into_error)?;
                Response::Done
            }
            Request::Attempt { claim, queue } => self.attempt(&claim, queue, deadline).await?,
            Request::Poll { claims } => Response::Poll(self.poll(&claims, deadline).await?),
            Request::Withdraw { claim } => {
                self.cancel(&claim, deadline).await?;
                Response::Done
            }
            Request::Release { claim } => {
                Response::Released(self.release(&claim, false, deadline).await?)
            }
            Request::RetryRelease { claim } => {
                Response::Released(self.release(&claim, true, deadline).await?)
            }
            Request::ReleaseAll { claims } => {
                let each = self.release_all(&claims, deadline).await;
                Response::Each(each.into_iter().map(|one| one.map(Response::Released)).collect())
            }
            Request::ExpireAll { requests } => self.expire_all(&requests, deadline).await?,
            Request::Extend { claims } => self.serve_extend(claims, deadline).await,
            Request::LetLapse { claim } => {
                self.context.grants.end(&claim.token);
                Response::Done
            }
            Request::ForceRelease { name } => {
                let reply =
                    self.call_with_retry(|| self.commands.force_release(&name), deadline).await?;
                Response::forced(reply.text() == "t")
            }
            Request::ReleaseHolder { name, holder } => {
                let call = || self.commands.release_holder(&name, &holder);
                Response::forced(self.call_with_retry(call, deadline).await?.text() == "t")
            }
            Request::Inspect { name } | Request::Follow { name } => {
                Response::Inspection(self.inspect(&self.main, &name, deadline).await?)
            }
            Request::InspectOwn { name } => {
                Response::Inspection(self.inspect_own(&name, deadline).await?)
            }
            Request::InspectAll { names } => {
                let reply =
                    self.call_with_retry(|| self.commands.inspect_all(&names), deadline).await?;
                Response::Inspections(replies::read_inspections(&names, &reply)?)
            }
            Request::Waiters { name } => {
                let reply = self.call_with_retry(|| self.commands.waiters(&name), deadline).await?;
                Response::Waiters(replies::read_waiters(&reply)?)
            }
            Request::Names(filter) => Response::Names(self.names(&filter, deadline).await?),
            Request::Info => Response::Info(vec![self.info(deadline).await?]),
            Request::Drain => {
                self.background.drained().await;
                Response::Done
            }
            Request::FenceRefresh { .. } => Response::FenceRefresh(None),
            Request::Replicate { .. } => return Err(no_replicas()),
            Request::Expire(_) => return Err(needs_redis("an expiry that the server owns")),
        })
    }

    async fn serve_extend(self: &Arc<Self>, claims: Vec<Arc<Claim>>, deadline: Moment) -> Response {
        let renewed = self.extend(self.links_for(&claims), &claims, deadline).await;
        if renewed.iter().any(Result::is_ok) {
            self.context.spare_status.warn_once(&self.context.database);
        }
        Response::Extended(claims.into_iter().zip(renewed).collect())
    }

    async fn inspect(&self, link: &Link, name: &str, deadline: Moment) -> Result<Inspection> {
        match self.read_call(link, || self.commands.inspect(name), deadline).await? {
            Some(reply) => replies::read_inspect(name, &reply.rows),
            None => Ok(Inspection::new(name.to_owned(), Vec::new(), 0)),
        }
    }

    /// The database's name, and a report about its server and its schema.
    async fn info(&self, deadline: Moment) -> Result<(String, String)> {
        let reply = self.call_with_retry(Call::report, deadline).await?;
        let mut report = format!("{}{}\n", self.context.report.lock(), reply.text());
        if let Some(reply) = self.read_call(&self.main, Call::schema_report, deadline).await? {
            report += reply.text();
        }
        Ok((self.context.database.to_string(), report))
    }
}
