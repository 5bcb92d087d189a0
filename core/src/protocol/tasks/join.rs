//! Runs futures concurrently on one task.

use std::future::{Future, poll_fn};
use std::task::Poll;

/// Runs all these futures, and returns their outputs in the same order. There should be few, as
/// each wake-up polls all of them.
pub(crate) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        let mut are_done = true;
        for (future, output) in &mut running {
            if output.is_none() {
                match future.as_mut().poll(cx) {
                    Poll::Ready(done) => *output = Some(done),
                    Poll::Pending => are_done = false,
                }
            }
        }
        if are_done { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, output)| output).collect()
}

#[cfg(test)]
mod tests {
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn futures_run_concurrently_and_outputs_keep_their_order() {
        let gates = [const { Notify::const_new() }; 3];
        // Each future waits for the one after it, so they finish in reverse order.
        let work = |place: usize| {
            let gates = &gates;
            async move {
                if place < 2 {
                    gates[place + 1].notified().await;
                }
                gates[place].notify_one();
                place
            }
        };
        assert_eq!(join_all((0..3).map(work)).await, [0, 1, 2]);
    }
}
