//! `ZooKeeper`: a lock is a node, its claims are numbered nodes under it, and the first holds the
//! lock (`docs/zookeeper.md`).
//!
//! `session` keeps a session alive, and says until when its locks are surely ours. `contender` is
//! one claim in a queue. `names` has the layout that is shared with Curator and kazoo. This file
//! serves the engine by them, and `room` has a client with many locks begin another session. All of
//! it runs on the engine's thread.

mod contender;
mod ensemble;
mod fence;
mod jute;
mod label;
mod line;
mod names;
pub(crate) mod protocol;
mod refusal;
mod room;
mod session;
mod sessions;
#[cfg(test)]
#[cfg(unix)]
mod sessions_tests;
mod together;
mod waiters;
pub(crate) mod wire;

use std::sync::{Arc, Weak};
use std::time::Duration;

pub(crate) use self::ensemble::Ensemble;
use self::line::Line;
use self::names::{lock_node, lock_of, slot_node};
use self::protocol::{Code, Reply, Request};
use self::session::{Failure, Session};
use self::sessions::Core;
use super::{Answer, Backend, Boxed, Claim, Direct, Inspection, Released, SignalSink, Waiter};
use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::expiry::ExpirySupport;
use crate::base::options::{ClientOptions, LockOptions};
use crate::process::engine;
use crate::process::exit;

/// How long we wait after the deadline for a task that minds the deadline itself.
const LATE: Duration = Duration::from_millis(100);
/// How many holders `inspect` shows at most.
const SHOWN: usize = 100;

/// One ensemble, as one client sees it.
#[derive(Debug)]
pub(crate) struct ZooKeeperBackend {
    core: Arc<Core>,
}

impl ZooKeeperBackend {
    /// The backend for one session of a client. Nothing is opened.
    pub(crate) fn new(ensemble: Arc<Ensemble>, options: &ClientOptions, sink: SignalSink) -> Self {
        let prefix = options.prefix.clone().unwrap_or_default();
        let core = Arc::new_cyclic(|core: &Weak<Core>| Core::new(core, ensemble, prefix, sink));
        exit::wait_at_exit(&core);
        Self { core }
    }
}

impl Drop for ZooKeeperBackend {
    fn drop(&mut self) {
        self.core.close();
    }
}

/// Runs a future on the engine, until the deadline at most. If the caller drops this, the future is
/// dropped, too.
async fn on_engine<T: Send + 'static>(
    core: &Arc<Core>,
    deadline: Moment,
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let core = core.clone();
    let in_time = async move {
        let late = |_| core.why_late().maybe_done();
        tokio::time::timeout_at(deadline.for_timer(), work).await.map_err(late)?
    };
    if engine::is_here() { in_time.await } else { engine::run(in_time).await? }
}

/// An attempt whose claim is withdrawn if this is dropped before the answer was taken.
struct Attempting<'a> {
    core: &'a Arc<Core>,
    claim: Option<&'a Claim>,
}

impl Drop for Attempting<'_> {
    fn drop(&mut self) {
        if let Some(claim) = self.claim {
            self.core.delete_in_background(&claim.token);
        }
    }
}

impl Backend for ZooKeeperBackend {
    fn check_options(&self, options: &LockOptions) -> Result<()> {
        if options.once.is_none() {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Unsupported,
            "`once` does not work on ZooKeeper, which forgets a finished job when its client \
             closes",
            "run such jobs with locks on Redis or in a file",
        ))
    }

    fn expiry_support(&self) -> ExpirySupport {
        ExpirySupport::Session
    }

    fn listening(&self, _lock: &str) -> bool {
        true
    }

    fn listen<'a>(&'a self, _lock: Option<&'a str>, deadline: Moment) -> Boxed<'a, Result<()>> {
        let core = self.core.clone();
        Box::pin(on_engine(&self.core, deadline, async move { core.connect(deadline).await }))
    }

    fn attempt<'a>(
        &'a self,
        claim: &'a Arc<Claim>,
        queue: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Answer>> {
        Box::pin(async move {
            let mut attempting = Attempting { core: &self.core, claim: Some(claim) };
            let (core, wanted) = (self.core.clone(), claim.clone());
            let attempt = async move { core.attempt(&wanted, queue).await };
            let answer = on_engine(&self.core, deadline, attempt).await;
            attempting.claim = None;
            answer
        })
    }

    fn poll<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Result<Vec<Answer>>> {
        let (core, claims) = (self.core.clone(), claims.to_vec());
        Box::pin(on_engine(&self.core, deadline, async move { core.poll(&claims).await }))
    }

    fn withdraw<'a>(&'a self, claim: &'a Claim, deadline: Moment) -> Boxed<'a, Result<()>> {
        let (core, token) = (self.core.clone(), claim.token);
        Box::pin(on_engine(&self.core, deadline, async move {
            core.delete_node(&token).await.map(drop)
        }))
    }

    fn release<'a>(
        &'a self,
        claim: &'a Claim,
        sent: bool,
        deadline: Moment,
    ) -> Boxed<'a, Result<Released>> {
        let (core, token) = (self.core.clone(), claim.token);
        Box::pin(on_engine(&self.core, deadline, async move {
            let was_there = core.delete_node(&token).await?;
            Ok(if was_there || sent { Released::Freed } else { Released::NotHeld })
        }))
    }

    fn force_release<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<bool>> {
        let (core, lock) = (self.core.clone(), self.core.lock_node(name));
        Box::pin(on_engine(&self.core, deadline, async move {
            let session = core.any_session().await?;
            let line = session.line(&lock).await.map_err(|failure| failure.into_error(&lock))?;
            let mut was_held = false;
            for holder in line.holders() {
                match session.ask(Request::Delete(format!("{lock}/{holder}"))).await {
                    Ok(_) => was_held = true,
                    Err(Failure::Refused(Code::NO_NODE)) => {}
                    Err(failure) => return Err(failure.into_error(&lock)),
                }
            }
            Ok(was_held)
        }))
    }

    fn extend<'a>(
        &'a self,
        claims: &'a [Arc<Claim>],
        deadline: Moment,
    ) -> Boxed<'a, Vec<Result<Option<Moment>>>> {
        let (core, claims) = (self.core.clone(), claims.to_vec());
        let count = claims.len();
        // The task ends by itself at the deadline.
        let extended = on_engine(&self.core, deadline + LATE, async move {
            Ok(core.extend(&claims, deadline).await)
        });
        Box::pin(async move { extended.await.unwrap_or_else(|error| vec![Err(error); count]) })
    }

    fn inspect<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Inspection>> {
        let (core, name, lock) = (self.core.clone(), name.to_owned(), self.core.lock_node(name));
        Box::pin(on_engine(&self.core, deadline, async move {
            let session = core.any_session().await?;
            'look: loop {
                let line =
                    session.line(&lock).await.map_err(|failure| failure.into_error(&lock))?;
                let waiters = line.len() - line.holders().count();
                let read = |node| {
                    let path = format!("{lock}/{node}");
                    (node, session.send(Request::Read { path, watch: false }))
                };
                let sent: Vec<_> = line.holders().take(SHOWN).map(read).collect();
                let mut holders = Vec::new();
                for (node, sent) in sent {
                    match sent.answer().await {
                        Ok(Reply::Data { data, stat }) => {
                            holders.push(label::holder(node, &data, &stat));
                        }
                        // This holder has just released the lock, so we look again.
                        Ok(_) | Err(Failure::Refused(Code::NO_NODE)) => continue 'look,
                        Err(failure) => return Err(failure.into_error(&lock)),
                    }
                }
                for (slot, node) in slots(&session, &lock, &line).await {
                    let of_node = line.holders().position(|holder| holder.as_bytes() == node);
                    if let Some(holder) = of_node.and_then(|at| holders.get_mut(at)) {
                        holder.slot = slot;
                    }
                }
                let waiters = u64::try_from(waiters).unwrap_or(u64::MAX);
                return Ok(Inspection::new(name, holders, waiters));
            }
        }))
    }

    fn waiters<'a>(&'a self, name: &'a str, deadline: Moment) -> Boxed<'a, Result<Vec<Waiter>>> {
        let (core, lock) = (self.core.clone(), self.core.lock_node(name));
        Box::pin(on_engine(&self.core, deadline, async move {
            let session = core.any_session().await?;
            waiters::waiters(&session, &lock).await.map_err(|failure| failure.into_error(&lock))
        }))
    }

    fn names(&self, deadline: Moment) -> Boxed<'_, Result<Vec<String>>> {
        let (core, chroot) = (self.core.clone(), self.core.ensemble.url.chroot.clone());
        Box::pin(on_engine(&self.core, deadline, async move {
            let is_root = chroot.is_empty();
            let path = if is_root { "/".to_owned() } else { chroot };
            // This node is the server's own.
            let is_ours = |node: &&String| !is_root || *node != "zookeeper";
            match core.any_session().await?.ask(Request::Children(path.clone())).await {
                Ok(Reply::Children(nodes)) => {
                    Ok(nodes.iter().filter(is_ours).filter_map(|node| lock_of(node)).collect())
                }
                Ok(_) => Ok(Vec::new()),
                Err(failure) => Err(failure.into_error(&path)),
            }
        }))
    }

    fn direct(&self) -> Option<&dyn Direct> {
        None
    }

    fn until_withdrawn(&self) -> Boxed<'_, ()> {
        Box::pin(self.core.under_way.none())
    }

    fn close(&self) {
        self.core.close();
    }
}

/// Which slots are taken, and by which nodes. A slot that can't be read is left out, as that is no
/// reason to show nothing.
async fn slots(session: &Session, lock: &str, line: &Line) -> Vec<(u16, Vec<u8>)> {
    let read = |slot| {
        let path = slot_node(lock, slot);
        (slot, session.send(Request::Read { path, watch: false }))
    };
    let sent: Vec<_> = (0..line.slots()).map(read).collect();
    let mut taken = Vec::new();
    for (slot, sent) in sent {
        if let Ok(Reply::Data { data, .. }) = sent.answer().await {
            taken.push((slot, data));
        }
    }
    taken
}

impl Core {
    fn lock_node(&self, name: &str) -> String {
        lock_node(&self.ensemble.url.chroot, &format!("{}{name}", self.prefix))
    }
}
