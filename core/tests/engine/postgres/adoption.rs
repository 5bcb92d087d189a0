//! Adoption beside the transactions and the crashes that only PostgreSQL has.

use fencelock::ErrorKind;

use super::Stage;
use crate::common::HANG_LIMIT;

#[test]
fn an_adoption_is_refused_while_a_transaction_of_the_sender_is_open() {
    let stage = Stage::new();
    let (client, mut writer) = (stage.client(), stage.session());
    let lease = client.lock("a").acquire().unwrap();
    writer.run(&format!("BEGIN; SELECT fencelock.check('a', {})", lease.fence()));
    let text = lease.detach(Some(HANG_LIMIT * 10)).unwrap();
    let error = client.adopt(&text).unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && error.is_retryable(), "{error}");
    assert!(error.to_string().contains("still open"), "{error}");

    writer.run("COMMIT");
    let adopted = client.adopt(&text).unwrap();
    writer.run(&format!("SELECT fencelock.check('a', {})", adopted.fence()));
    adopted.release().unwrap();
}
