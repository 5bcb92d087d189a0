//! Group commit: calls that have to be durable share one wait for the disk (`sql/commits.sql`).
//!
//! While a few commits wait for the disk, each further durable call is *deferred*: it is written at
//! once and in its order, but commits without that wait. Its reply is held back until a later
//! *flush* has succeeded in the same session. So no call is delayed or joined with another, no row
//! stays locked for longer, and a short lease waits behind only a few flushes.

use std::time::Duration;

use super::queue::{Failure, QueuedCall};
use super::replies::Reply;
use crate::base::clock::Moment;
use crate::base::error::Error;
use crate::protocol::tasks::now;

/// How many commits in flight may wait for the disk. With one, a waiter's acquire would make the
/// holder's release cost a needless flush.
const MAX_IN_FLIGHT: usize = 2;

/// How long nothing is deferred after an error in a pooler's batch. A call whose row stays locked is
/// retried, and would make the server skip the flush of each further batch, too.
const COOLDOWN_AFTER_ERROR: Duration = Duration::from_secs(10);

/// How a written call commits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Commit {
    /// The call takes no part in the group commit.
    #[default]
    Apart,
    /// The call waits for the disk itself.
    Durable,
    /// The call may be owed a flush.
    Deferred,
    /// The call is a flush.
    Flush,
}

/// The state of a connection's group commit.
#[derive(Default)]
pub(super) struct GroupCommit {
    /// The number of durable calls and flushes without a reply.
    in_flight: usize,
    /// The latest deadline of the calls that were deferred since the last flush was written.
    unflushed_until: Option<Moment>,
    /// The end of the [`COOLDOWN_AFTER_ERROR`].
    cooldown_until: Option<Moment>,
    /// The deferred calls that have their reply. The next flush that is answered was written after
    /// all of them.
    pub(super) held: Vec<(QueuedCall, Reply)>,
}

impl GroupCommit {
    /// Chooses how a durable call commits that is written now.
    pub(super) fn add_durable(&mut self, deadline: Moment) -> Commit {
        let is_cooling_down = self.cooldown_until.is_some_and(|until| now() < until);
        if is_cooling_down || self.in_flight < MAX_IN_FLIGHT && self.unflushed_until.is_none() {
            self.in_flight += 1;
            return Commit::Durable;
        }
        self.unflushed_until = self.unflushed_until.max(Some(deadline));
        Commit::Deferred
    }

    /// Returns the deadline of a flush that has to be written now. A pooler's batch can't leave the
    /// flush for later, as the next batch may reach a server that has crashed meanwhile.
    pub(super) fn take_flush(&mut self, ends_batch: bool) -> Option<Moment> {
        let deadline =
            self.unflushed_until.take_if(|_| ends_batch || self.in_flight < MAX_IN_FLIGHT)?;
        self.in_flight += 1;
        Some(deadline)
    }

    /// Completes a call with its reply, or holds the reply back if it is owed a flush.
    pub(super) fn handle_reply(&mut self, mut request: QueuedCall, mut reply: Reply) {
        self.in_flight -= usize::from(matches!(request.commit, Commit::Durable | Commit::Flush));
        match request.commit {
            // `defer()` adds a row without columns if it has deferred the wait.
            Commit::Deferred if reply.rows.pop_if(|row| row.is_empty()).is_some() => {
                self.held.push((request, reply));
            }
            Commit::Flush if reply.text() != "t" => {
                self.fail_held(&Error::unavailable(
                    "the pooler has changed the session in a batch",
                ));
            }
            Commit::Flush => {
                self.held.drain(..).for_each(|(mut held, reply)| held.complete(Ok(reply)));
            }
            _ => request.complete(Ok(reply)),
        }
    }

    /// Handles the server's error for a call, which the caller completes.
    pub(super) fn handle_error(&mut self, commit: Commit, error: &Error) {
        self.in_flight -= usize::from(matches!(commit, Commit::Durable | Commit::Flush));
        if commit == Commit::Flush {
            self.fail_held(error);
        }
    }

    /// Handles an error in a pooler's batch, after which the server has skipped the flush. The held
    /// calls are repeated, like the one whose timeout is the usual cause.
    pub(super) fn skip_flush(&mut self) {
        let error = Error::unavailable("another call has failed before this one was on disk");
        for (mut held, _) in std::mem::take(self).held {
            let timed_out = held.is_repeatable();
            held.complete(Err(Failure { error: error.clone().maybe_done(), timed_out }));
        }
        self.cooldown_until = Some(now() + COOLDOWN_AFTER_ERROR);
    }

    /// Forgets the calls in flight, as they will get no reply.
    pub(super) fn reset(&mut self, error: &Error) {
        self.fail_held(error);
        *self = Self::default();
    }

    /// Fails the held calls. They have committed, but a crash may still undo them.
    fn fail_held(&mut self, error: &Error) {
        for (mut held, _) in self.held.drain(..) {
            held.complete(Err(error.clone().maybe_done().into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::postgres::tests::run;
    use crate::protocol::tasks::sleep;

    #[test]
    fn nothing_is_deferred_for_a_while_after_a_flush_was_skipped() {
        run(async {
            let mut group = GroupCommit::default();
            let third =
                |group: &mut GroupCommit| [(); 3].map(|()| group.add_durable(Moment::NEVER))[2];
            assert_eq!(third(&mut group), Commit::Deferred);
            group.skip_flush();
            assert_eq!(third(&mut group), Commit::Durable);
            assert_eq!(group.take_flush(true), None);
            sleep(COOLDOWN_AFTER_ERROR).await;
            assert_eq!(third(&mut group), Commit::Deferred);
        });
    }
}
