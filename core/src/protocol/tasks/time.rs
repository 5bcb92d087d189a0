//! Timers for tasks.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::executor::{Shared, current, now};
use crate::base::clock::Moment;

/// The sleeping tasks, by their wake-up time and a serial number.
#[derive(Default)]
pub(super) struct Timers {
    sleeping: BTreeMap<(Moment, u64), Waker>,
    last: u64,
}

impl Timers {
    pub(super) fn fire(&mut self, now: Moment) {
        while let Some(first) = self.sleeping.first_entry().filter(|first| first.key().0 <= now) {
            first.remove().wake();
        }
    }

    pub(super) fn next(&self) -> Moment {
        self.sleeping.first_key_value().map_or(Moment::NEVER, |((at, _), _)| *at)
    }
}

/// A future that ends at a moment. It is `Unpin` and cancel-safe.
///
/// It ends only by the driver's timeout, even if the moment has passed already. So a task that
/// sleeps always lets the driver read its sockets first.
pub(crate) struct Sleep {
    shared: Arc<Shared>,
    until: Moment,
    /// The timer's serial number, which the first poll assigns.
    number: Option<u64>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { shared, until, number } = self.get_mut();
        let mut timers = shared.timers.lock();
        if let Some(number) = *number {
            let Some(waker) = timers.sleeping.get_mut(&(*until, number)) else {
                return Poll::Ready(());
            };
            waker.clone_from(cx.waker());
        } else {
            timers.last += 1;
            let key = (*until, *number.insert(timers.last));
            timers.sleeping.insert(key, cx.waker().clone());
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.shared.timers.lock().sleeping.remove(&(self.until, number));
        }
    }
}

pub(crate) fn sleep_until(until: Moment) -> Sleep {
    Sleep { shared: current(), until, number: None }
}

pub(crate) fn sleep(time: Duration) -> Sleep {
    sleep_until(now() + time)
}

/// Lets the driver serve sockets and other clients, in the middle of slow work.
pub(crate) fn yield_now() -> Sleep {
    sleep_until(now())
}

/// The error of a future that did not end in time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Elapsed;

/// Waits for a future until the deadline, and then drops it.
pub(crate) async fn timeout_at<T>(
    deadline: Moment,
    future: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let (mut future, mut timer) = (pin!(future), sleep_until(deadline));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Ok(output)),
        Poll::Pending => Pin::new(&mut timer).poll(cx).map(|()| Err(Elapsed)),
    })
    .await
}

/// As [`timeout_at`], with a time from now.
pub(crate) fn timeout<T>(
    time: Duration,
    future: impl Future<Output = T>,
) -> impl Future<Output = Result<T, Elapsed>> {
    timeout_at(now() + time, future)
}
