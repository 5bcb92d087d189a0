//! Turns a panic of a background task into an error, which is retried like any other.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;

use super::error::{Error, Result};

/// The error for a panic. It is ambiguous, as the task may already have sent its command.
pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Error {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given");
    Error::unavailable(format!("a background task panicked: {text}")).maybe_done()
}

/// Waits for a future; if it panics, returns an error.
pub(crate) async fn caught<T>(future: impl Future<Output = T>) -> Result<T> {
    let mut future = pin!(future);
    // This is unwind safe, because the future is never polled again after a panic.
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panicked(&*panic))),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_a_retryable_error() {
        let error = caught(async { panic!("no {}", "threads") }).await.map(|(): ()| ());
        let error = error.unwrap_err();
        assert!(error.is_retryable() && error.is_ambiguous(), "{error}");
        assert!(error.to_string().contains("no threads"), "{error}");
    }
}
