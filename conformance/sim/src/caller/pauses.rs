//! What a recovery pause may cost a call: one short pause beyond its time limit, once.

use std::time::Duration;

use fencelock::{Error, ErrorKind};

use super::{Caller, RESPONSE_TIMEOUT, SLACK, Step};
use crate::disturbance::Subject;
use crate::ms;
use crate::violation::Rule;
use crate::workload::{Task, Wait};
use crate::world::Context;

/// How much longer than its time limit a call may take, to wait for the end of a recovery pause.
const AWAITED_PAUSE: Duration = ms(1_200);
/// How much of that time a client may set aside for the requests after the pause.
const LAST_TRY_TIME: Duration = ms(50);

/// How much of a recovery pause on Redis is left, if that has failed a call.
fn pause_left(error: &Error) -> Option<Duration> {
    let text = error.to_string();
    let (_, rest) = text.split_once("grants no lock for another ")?;
    rest.split_once(" ms")?.0.parse().ok().map(ms)
}

impl Caller {
    /// Postpones the deadline of an acquire that has met a recovery pause.
    pub(super) fn allow_for_pauses(&mut self, cx: &Context<'_>) {
        let is_periodic = self.period().is_some();
        let (Step::Acquire, Some((task, _)), Some(call)) = (self.step, &self.task, &mut self.call)
        else {
            return;
        };
        let subject = Subject::new(self.id.client, &task.names[0], task.access(0));
        for pause in cx.io.disturbances.affecting(subject, self.called, cx.io.now) {
            if pause.delays_jobs && is_periodic {
                // A periodic job has no limit of its own, and makes its attempt after the whole pause.
                call.deadline = call.deadline.max(pause.until + RESPONSE_TIMEOUT * 3 + SLACK);
            } else if pause.pauses_grants && self.called <= pause.until {
                call.deadline = call.deadline.max(call.own_deadline.saturating_add(AWAITED_PAUSE));
            }
        }
    }

    /// Checks that an acquire has not failed for a pause whose end it could have awaited.
    pub(super) fn check_awaited_pause(
        &self,
        error: &Error,
        (task, began): (&Task, Duration),
        is_hasty: bool,
        cx: &mut Context<'_>,
    ) {
        let limit = if let Wait::For(time) = task.wait { time } else { Duration::ZERO };
        // The client's clock may be 2 % fast.
        let latest_end = began + (limit + AWAITED_PAUSE) * 98 / 100;
        // The pause of PostgreSQL has the same error, but only a periodic job waits for its end.
        let has_paused = cx.io.disturbances.0.iter().any(|one| one.pauses_grants);
        let left = pause_left(error).filter(|_| has_paused);
        let could_wait =
            |left: Duration| left < AWAITED_PAUSE && cx.io.now + left + LAST_TRY_TIME < latest_end;
        let has_no_other_cause = || match error.kind() {
            _ if left.is_some() => true,
            ErrorKind::AcquireTimeout => {
                !is_hasty && !cx.history.acquires.had_rival(self.id, cx.io)
            }
            kind => kind == ErrorKind::Unavailable && !is_hasty,
        };
        if left.is_some_and(could_wait)
            || self.has_met_lone_pause(began, cx) && has_no_other_cause()
        {
            let message = format!("{} has not waited for the end of a pause: {error}", self.id);
            cx.io.fail(Rule::Patience, Some(&self.lock_name()), message);
        }
    }

    /// Whether nothing but one short pause has disturbed the caller since a moment.
    fn has_met_lone_pause(&self, since: Duration, cx: &Context<'_>) -> bool {
        let lock = self.lock_name();
        let subject = Subject::new(self.id.client, &lock, self.access());
        let mut faults = cx.io.disturbances.affecting(subject, since, cx.io.now);
        let from = faults.clone().map(|one| one.from).min();
        from.is_some_and(|from| {
            faults.all(|one| one.pauses_grants && one.until <= from + AWAITED_PAUSE)
        })
    }
}
