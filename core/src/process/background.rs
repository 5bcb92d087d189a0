//! Keeps background tasks running. Panics come from bugs, and from Tokio if the process may start no
//! more threads.

use std::time::Duration;

pub(crate) use crate::base::panics::caught;
use crate::process::engine;

/// The delay before a task that has panicked is restarted. Without it, a task that always panics
/// immediately would keep a core busy.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// Runs a task that must never stop working: if it panics, it is started again.
pub(crate) fn spawn_restarting<F: Future<Output = ()> + Send + 'static>(
    begin: impl Fn() -> F + Send + Sync + 'static,
) {
    engine::spawn(async move {
        while let Err(error) = caught(begin()).await {
            tracing::error!("{error}; the task is started again");
            tokio::time::sleep(RESTART_DELAY).await;
        }
    });
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_panic_becomes_a_retryable_error() {
        let error = caught(async { panic!("no {}", "threads") }).await.map(|(): ()| ());
        let error = error.unwrap_err();
        assert!(error.is_retryable() && error.is_ambiguous(), "{error}");
        assert!(error.to_string().contains("no threads"), "{error}");
    }

    #[tokio::test]
    async fn a_lasting_task_is_restarted_after_a_panic() {
        let (send, mut receive) = tokio::sync::mpsc::unbounded_channel();
        let begun = AtomicU32::new(0);
        spawn_restarting(move || {
            let (number, send) = (begun.fetch_add(1, Ordering::Relaxed), send.clone());
            async move {
                assert!(number > 0, "the first one panics");
                send.send(number).unwrap();
            }
        });
        assert_eq!(receive.recv().await, Some(1));
        assert_eq!(receive.recv().await, None, "it ended in order, and is not begun again");
    }
}
