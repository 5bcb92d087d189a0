//! Fences: the number of the transaction that made a lock's node, moved up to the present time in
//! µs.
//!
//! Transaction numbers grow, whatever happens to the ensemble's members. But they are smaller than
//! the fences of the other backends, which have the time in them: a store that remembers one of
//! those would refuse everybody after a change of URL. So one node per chroot has an offset to add.
//! It only grows, and a client that finds it too small for the present time raises it.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::sync::OnceCell;

use super::names::fence_node;
use super::protocol::{Code, NodeKind, Others, Reply, Request, Stat};
use super::refusal::no_chroot;
use super::session::{Failure, Session};
use crate::base::error::{Error, ErrorKind, Result};

/// How far fences are ahead of the time after the offset was raised: another machine may have given
/// out some by a clock that is ahead of ours.
const AHEAD: Duration = Duration::from_secs(1);
/// The limit of fences: every language can tell numbers below it apart.
const LIMIT: i64 = 1 << 53;

/// The offset as a session knows it.
#[derive(Debug, Default)]
pub(super) struct FenceOffset {
    known: OnceCell<()>,
    value: AtomicI64,
}

impl FenceOffset {
    pub(super) fn get(&self) -> i64 {
        self.value.load(Ordering::Acquire)
    }

    /// Reads the offset, unless it is known. Also finds out whether we may work under this chroot
    /// at all.
    pub(super) async fn prepare(&self, session: &Session, chroot: &str) -> Result<()> {
        self.known.get_or_try_init(|| self.read_or_make(session, chroot)).await.map(drop)
    }

    /// As [`prepare`](Self::prepare), for a client that needs no offset and must write nothing.
    pub(super) async fn prepare_observer(&self, session: &Session, chroot: &str) -> Result<()> {
        let path = if chroot.is_empty() { "/" } else { chroot };
        let check = || async {
            match session.ask(Request::Read { path: path.to_owned(), watch: false }).await {
                Ok(_) => Ok(()),
                Err(Failure::Refused(Code::NO_NODE)) => Err(no_chroot(chroot)),
                Err(failure) => Err(failure.into_error(path)),
            }
        };
        self.known.get_or_try_init(check).await.map(drop)
    }

    /// Reads the offset, or makes its node: it was never needed here, or somebody has deleted it.
    pub(super) async fn read_or_make(&self, session: &Session, chroot: &str) -> Result<()> {
        let path = fence_node(chroot);
        let others = session.others();
        let read = || session.ask(Request::Read { path: path.clone(), watch: false });
        let answer = match read().await {
            Err(Failure::Refused(Code::NO_NODE)) => {
                let first = offset(0, session.newest());
                match session.make(&path, NodeKind::Persistent, first.to_string(), others).await {
                    Err(Failure::Refused(Code::NO_NODE)) => return Err(no_chroot(chroot)),
                    Ok(_) | Err(Failure::Refused(Code::NODE_EXISTS)) => read().await,
                    failed => failed,
                }
            }
            answer => answer,
        };
        let (data, stat) = match answer {
            Ok(Reply::Data { data, stat }) => (data, stat),
            Ok(_) => return Err(unreadable(&path)),
            Err(failure) => return Err(failure.into_error(&path)),
        };
        let mut known = parse(&data).ok_or_else(|| unreadable(&path))?;
        let present = offset(known, session.newest());
        // The fences are behind the time. Or the node is for one user: then writing to it shows
        // which user we are.
        if present > known || others == Others::Nothing {
            let data = present.to_string().into_bytes();
            let raise = Request::Write { path: path.clone(), data, version: stat.version };
            match session.ask(raise).await {
                Ok(_) => known = present,
                // Another client has just raised the offset.
                Err(Failure::Refused(Code::BAD_VERSION)) => {}
                Err(failure) => return Err(failure.into_error(&path)),
            }
        }
        self.value.store(known, Ordering::Release);
        Ok(())
    }

    /// The offset for a claim's node. `data` and `offset` are those of the fence node, read after
    /// the claim's node was made. `None` if the offset was raised in between: earlier clients may
    /// use the old or the new one, so the claim's node can't be used.
    pub(super) fn for_node(&self, node: &Stat, data: &[u8], offset: &Stat) -> Option<Result<i64>> {
        if offset.written > node.created {
            return None;
        }
        let known = parse(data).ok_or_else(|| unreadable("fencelock%"));
        if let Ok(known) = known {
            self.value.store(known, Ordering::Release);
        }
        Some(known)
    }
}

/// The fence of a node with this offset, or the error that there is none.
pub(super) fn fence_with(node: &Stat, offset: i64) -> Result<u64> {
    fence(node, offset).ok_or_else(|| unreadable("fencelock%"))
}

/// The fence of a node with this offset.
pub(super) fn fence(node: &Stat, offset: i64) -> Option<u64> {
    let fence = offset.checked_add(node.created).filter(|&fence| fence < LIMIT)?;
    u64::try_from(fence).ok()
}

/// The offset that brings the newest transaction up to the present time; the old one if that does.
fn offset(old: i64, newest: i64) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(0);
    if old + newest > micros(now) { old } else { micros(now + AHEAD) - newest }
}

/// Reads the offset from the text of the fence node.
pub(super) fn parse(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.parse().ok().filter(|&offset| offset >= 0)
}

fn unreadable(path: &str) -> Error {
    Error::new(
        ErrorKind::Backend,
        format!("the node {path}, which fencing tokens come from, has a number that can't be used"),
        "delete the node while no lock is held; the next client creates it again",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn stat(created: i64, written: i64) -> Stat {
        Stat { created, written, created_ms: 0, written_ms: 0, version: 0, owner: 0 }
    }

    #[test]
    fn a_fence_is_the_transaction_and_the_offset_that_was_there_before_it() {
        let offset = FenceOffset::default();
        let fence = |data: &[u8], written| {
            let known = offset.for_node(&stat(70, 70), data, &stat(1, written))?;
            Some(known.and_then(|known| fence_with(&stat(70, 70), known)))
        };

        assert_eq!((fence(b"1000", 69).unwrap().unwrap(), offset.get()), (1070, 1000));
        assert!(fence(b"1000", 71).is_none(), "the offset is of later");
        for data in [&b"x"[..], b"-1", b"9223372036854775807", b"9007199254740992"] {
            assert!(fence(data, 1).unwrap().is_err());
        }
    }

    #[test]
    fn an_offset_never_shrinks() {
        let now = offset(0, 0);
        assert!(now > 1_700_000_000_000_000);
        assert_eq!(offset(now * 2, 0), now * 2, "a clock that was set back");
        assert_eq!(offset(now, 5), now, "it was raised a moment ago");
        assert_eq!(offset(0, 1 << 52), 0, "after a million elections");
        assert!(offset(0, 1 << 40) < now);
    }
}
