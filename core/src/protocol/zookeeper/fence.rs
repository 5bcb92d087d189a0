//! Fences: the id of the transaction that created a claim's node, plus an offset that lifts it to
//! the current time in µs.
//!
//! Transaction ids always grow, but are smaller than the other backends' fences, which are
//! timestamps. After a move from another backend, a resource that remembers such a fence would
//! refuse every holder. So one node per chroot stores an offset. The offset only grows: a client
//! raises it when it finds that fences have fallen behind the time.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::sync::OnceCell;

use super::errors::no_chroot;
use super::names::{fence_node, root_node};
use super::protocol::{Acl, Code, NewNode, NodeKind, Reply, Request, Stat};
use super::session::{Failure, Session};
use crate::base::error::{Error, ErrorKind, Result};

/// How far ahead of the time fences are after a raise, as another machine with a faster clock may
/// have issued some.
const CLOCK_SKEW_MARGIN: Duration = Duration::from_secs(1);
/// The limit of fences: every language represents integers below it exactly.
const FENCE_LIMIT: i64 = 1 << 53;

/// A session's cached fence offset.
#[derive(Debug, Default)]
pub(super) struct FenceOffset {
    known: OnceCell<()>,
    value: AtomicI64,
}

impl FenceOffset {
    pub(super) fn get(&self) -> i64 {
        self.value.load(Ordering::Acquire)
    }

    /// Reads the offset, unless it is cached. This also checks that the client may use the chroot.
    pub(super) async fn prepare(&self, session: &Session, chroot: &str) -> Result<()> {
        let read = || async {
            session.acl.prepare(session, chroot).await?;
            self.read_or_create(session, chroot).await
        };
        self.known.get_or_try_init(read).await.map(drop)
    }

    /// As [`prepare`](Self::prepare), for a client that needs no offset and must write nothing.
    pub(super) async fn prepare_observer(&self, session: &Session, chroot: &str) -> Result<()> {
        let path = root_node(chroot);
        let check = || async {
            match session.request(Request::Read { path: path.to_owned(), watch: false }).await {
                Ok(_) => Ok(()),
                Err(Failure::Refused(Code::NO_NODE)) => Err(no_chroot(chroot)),
                Err(failure) => Err(failure.into_error(path)),
            }
        };
        self.known.get_or_try_init(check).await.map(drop)
    }

    /// Reads the offset, and raises it if necessary. Creates its node if that is missing.
    pub(super) async fn read_or_create(&self, session: &Session, chroot: &str) -> Result<()> {
        let path = fence_node(chroot);
        let acl = session.acl.get();
        let is_private = acl != Acl::Open;
        let read = || session.request(Request::Read { path: path.clone(), watch: false });
        let reply = match read().await {
            Err(Failure::Refused(Code::NO_NODE)) => {
                let first = offset(0, session.newest_zxid(), session.unix_time());
                let data = first.to_string().into_bytes();
                let node = NewNode { path: path.clone(), data, kind: NodeKind::Persistent, acl };
                match session.request(Request::Create(node)).await {
                    Err(Failure::Refused(Code::NO_NODE)) => return Err(no_chroot(chroot)),
                    Ok(_) | Err(Failure::Refused(Code::NODE_EXISTS)) => read().await,
                    failed => failed,
                }
            }
            reply => reply,
        };
        let (data, stat) = match reply {
            Ok(Reply::Data { data, stat }) => (data, stat),
            Ok(_) => return Err(unreadable(&path)),
            Err(failure) => return Err(failure.into_error(&path)),
        };
        let mut known = parse(&data).ok_or_else(|| unreadable(&path))?;
        let present = offset(known, session.newest_zxid(), session.unix_time());
        // Raise the offset if the fences are behind the time. With a private ACL, write anyway:
        // that proves that the ACL admits this client.
        if present > known || is_private {
            let data = present.to_string().into_bytes();
            let raise = Request::Write { path: path.clone(), data, version: stat.version };
            match session.request(raise).await {
                Ok(_) => known = present,
                // Another client has just raised the offset.
                Err(Failure::Refused(Code::BAD_VERSION)) => {}
                Err(failure) => return Err(failure.into_error(&path)),
            }
        }
        self.value.store(known, Ordering::Release);
        Ok(())
    }

    /// Returns the offset for a claim's node. `data` and `offset` are from the fence node, read
    /// after the claim's node was created. `None` if the offset was raised in between: earlier
    /// claims may have used either value, so this node can't be used.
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

/// As [`fence`], with an error if the offset gives no valid fence.
pub(super) fn checked_fence(node: &Stat, offset: i64) -> Result<u64> {
    fence(node, offset).ok_or_else(|| unreadable("fencelock%"))
}

/// The fence of a node with this offset.
pub(super) fn fence(node: &Stat, offset: i64) -> Option<u64> {
    let fence = offset.checked_add(node.created).filter(|&fence| fence < FENCE_LIMIT)?;
    u64::try_from(fence).ok()
}

/// Returns the offset that lifts the newest transaction id to the current time, or `old` if that is
/// enough. `now` counts from 1970.
fn offset(old: i64, newest: i64, now: Duration) -> i64 {
    let micros = |time: Duration| i64::try_from(time.as_micros()).unwrap_or(0);
    if old + newest > micros(now) { old } else { micros(now + CLOCK_SKEW_MARGIN) - newest }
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
            Some(known.and_then(|known| checked_fence(&stat(70, 70), known)))
        };

        assert_eq!((fence(b"1000", 69).unwrap().unwrap(), offset.get()), (1070, 1000));
        assert!(fence(b"1000", 71).is_none(), "the offset is of later");
        for data in [&b"x"[..], b"-1", b"9223372036854775807", b"9007199254740992"] {
            assert!(fence(data, 1).unwrap().is_err());
        }
    }

    #[test]
    fn an_offset_never_shrinks() {
        let offset = |old, newest| offset(old, newest, Duration::from_hours(500_000));
        let now = offset(0, 0);
        assert_eq!(now, 1_800_000_001_000_000);
        assert_eq!(offset(now * 2, 0), now * 2, "a clock that was set back");
        assert_eq!(offset(now, 5), now, "it was raised a moment ago");
        assert_eq!(offset(0, 1 << 52), 0, "after a million elections");
        assert!(offset(0, 1 << 40) < now);
    }
}
