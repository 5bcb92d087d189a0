//! Acquires that Redis runs after their client has repeated them on another connection.

use super::relay::Relay;
use crate::common::{LONG_TTL, Stage, patient};

#[tokio::test]
async fn a_close_frees_the_lock_of_a_late_acquire_on_a_connection_kept_for_a_forced_release() {
    let stage = Stage::new();
    let relay = Relay::start(stage.server.port());
    let client = fencelock::Client::connect_with(&relay.url(), patient()).await.unwrap();
    // A late request runs only if the server has its script.
    client.lock("a").acquire().await.unwrap().release().await.unwrap();
    client.force_release("b").await.unwrap();

    relay.hold(0..relay.accepted());
    let repeated = async {
        let lease = client.lock("a").ttl(LONG_TTL).acquire().await.unwrap();
        let fence = lease.fence();
        lease.release().await.unwrap();
        relay.hold_from(None);
        fence
    };
    let (fence, forced) = tokio::join!(biased; repeated, client.force_release("b"));
    forced.unwrap();
    client.close().await;

    let last_fence: String = stage.query("GETRANGE {a}:fl:f 0 15");
    assert!(last_fence.parse::<u64>().unwrap() > fence, "the late acquire has not run");
    assert_eq!(stage.query::<u64>("EXISTS a"), 0);
}
