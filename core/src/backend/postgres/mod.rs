//! PostgreSQL: functions on the server decide (`sql/`), and each call is one transaction
//! (`docs/postgres.md`).
//!
//! `wire` has the messages as bytes, and `connection` moves them. `login` and `opening` make a
//! connection ready for locks, and `link` keeps one open for the calls in its `queue`, with a
//! `replacement` if it dies. `statements` makes the calls, `transaction` frames them, `answers` reads
//! what comes back, and `calls` and `renewals` repeat what has to be. This file serves the engine by
//! them.

mod answers;
mod calls;
mod connection;
mod database;
mod grants;
mod link;
mod login;
mod opening;
mod passfile;
mod queue;
mod refusal;
mod renewals;
mod replacement;
pub(crate) mod schema;
mod scram;
mod statements;
mod transaction;
pub(crate) mod wire;

use std::sync::Arc;

use self::calls::Core;
pub(crate) use self::database::Database;
use self::link::Common;
use self::queue::Failure;
use self::statements::{Call, unescaped};
use super::{Answer, Backend, Boxed, Claim, Direct, Inspection, Released, SignalSink, Waiter};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::{ClientOptions, LockOptions};
use crate::process::exit;

/// The backend for one session of a client. Nothing is opened.
pub(crate) fn backend(
    database: &Arc<Database>,
    options: &ClientOptions,
    sink: SignalSink,
) -> Box<dyn Backend> {
    let core = Arc::new(Core::new(Common {
        database: database.clone(),
        prefix: options.prefix.clone().unwrap_or_default(),
        connect_timeout: options.connect_timeout,
        response_timeout: options.response_timeout,
        sink,
        grants: grants::Grants::default(),
        report: crate::base::sync::Mutex::default(),
    }));
    exit::wait_at_exit(&core);
    Box::new(PostgresBackend { core })
}

struct PostgresBackend {
    core: Arc<Core>,
}

impl std::fmt::Debug for PostgresBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PostgresBackend({})", self.core.common.database)
    }
}

impl Backend for PostgresBackend {
    fn check_options(&self, options: &LockOptions) -> Result<()> {
        let (what, advice) = if options.linger.is_some() {
            ("linger", "leave it out: callers would share a fence, which check can't tell apart")
        } else if options.min_replicas > 0 {
            ("min_replicas", "leave it out: after a fail-over, holders claim their leases back")
        } else {
            return Ok(());
        };
        Err(Error::new(
            ErrorKind::Unsupported,
            format!("{what} does not work on PostgreSQL"),
            advice,
        ))
    }

    /// A connection that can listen does so before it writes its first call.
    fn listening(&self, _lock: &str) -> bool {
        true
    }

    fn listen<'a>(&'a self, lock: Option<&'a str>, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(async move {
            if lock.is_none() {
                self.core.main.send(None, deadline).outcome().await.map_err(Failure::into_error)?;
            }
            Ok(())
        })
    }

    fn attempt<'a>(
        &'a self,
        claim: &'a Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Answer>> {
        Box::pin(self.core.attempt(claim, queue, deadline))
    }

    fn poll<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Result<Vec<Answer>>> {
        Box::pin(self.core.poll(claims, deadline))
    }

    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        Box::pin(self.core.cancel(claim, deadline))
    }

    fn release<'a>(
        &'a self,
        claim: &'a Claim,
        sent: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Released>> {
        Box::pin(self.core.release(claim, sent, deadline))
    }

    fn force_release<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<bool>> {
        let call = move || self.core.speaker.force_release(name);
        Box::pin(async move { Ok(self.core.ask(call, deadline).await?.text() == "t") })
    }

    fn release_holder<'a>(
        &'a self,
        name: &'a str,
        holder: &'a str,
        deadline: Moment,
    ) -> Boxed<'a, Result<bool>> {
        let call = move || self.core.speaker.release_holder(name, holder);
        Box::pin(async move { Ok(self.core.ask(call, deadline).await?.text() == "t") })
    }

    fn extend<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Option<Moment>>>> {
        Box::pin(self.core.extend(claims, deadline))
    }

    fn let_lapse<'a>(&'a self, claim: &'a Claim, _deadline: Moment) -> Boxed<'a, Result<()>> {
        self.core.common.grants.take(&claim.token);
        Box::pin(std::future::ready(Ok(())))
    }

    fn inspect<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Inspection>> {
        let call = move || self.core.speaker.inspect(name);
        Box::pin(async move {
            match self.core.look(call, deadline).await? {
                Some(reply) => answers::read_inspect(name, &reply.rows),
                None => Ok(Inspection::new(name.to_owned(), Vec::new(), 0)),
            }
        })
    }

    fn inspect_together<'a>(
        &'a self,
        names: &'a [Arc<str>],
        deadline: Moment,
    ) -> Option<Boxed<'a, Result<Vec<Inspection>>>> {
        let call = move || self.core.speaker.inspect_together(names);
        Some(Box::pin(async move {
            answers::read_inspections(names, &self.core.ask(call, deadline).await?)
        }))
    }

    fn waiters<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Vec<Waiter>>> {
        let call = move || self.core.speaker.waiters(name);
        Box::pin(async move { answers::read_waiters(&self.core.ask(call, deadline).await?) })
    }

    fn names(&self, deadline: Moment) -> Boxed<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let prefix = self.core.speaker.key("");
            let (mut names, mut after) = (Vec::new(), prefix.clone());
            loop {
                let page = self.core.look(|| Call::names(after.clone()), deadline).await?;
                let page = page.map(|reply| reply.rows).unwrap_or_default();
                let is_last = page.is_empty();
                for row in page {
                    let Ok([Some(name), Some(in_use)]) = <[_; 2]>::try_from(row) else {
                        return Err(answers::not_understood("names"));
                    };
                    if !name.starts_with(&prefix) {
                        return Ok(names);
                    }
                    names.extend((in_use == "t").then(|| unescaped(&name)));
                    after = name;
                }
                if is_last {
                    return Ok(names);
                }
            }
        })
    }

    fn info(&self, deadline: Moment) -> Boxed<'_, Result<Vec<(String, String)>>> {
        Box::pin(async move {
            let (reply, common) = (self.core.ask(Call::report, deadline).await?, &self.core.common);
            let mut report = format!("{}{}\n", common.report.lock(), reply.text());
            if let Some(reply) = self.core.look(Call::schema_report, deadline).await? {
                report += reply.text();
            }
            Ok(vec![(common.database.to_string(), report)])
        })
    }

    fn direct(&self) -> Option<&dyn Direct> {
        None
    }

    fn until_withdrawn(&self) -> Boxed<'_, ()> {
        Box::pin(self.core.background.none())
    }

    fn close(&self) {
        self.core.main.close();
        self.core.spare.close();
    }
}
