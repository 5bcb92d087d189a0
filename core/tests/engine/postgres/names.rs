//! SQL functions take a lock's name as the program wrote it, also where the client escapes it.

use super::Stage;

#[test]
fn check_and_done_find_a_lock_with_u0001_in_its_name() {
    let stage = Stage::new();
    let (client, mut session) = (stage.client(), stage.session());
    for name in ["a\u{1}b", "a\u{1}0", "a\u{1}1"] {
        let lease = client.lock(name).acquire().unwrap();
        session.run(&format!("SELECT fencelock.check('{name}', {})", lease.fence()));
        session.run(&format!("SELECT fencelock.done('{name}', {})", lease.fence()));
        assert_eq!(client.inspect(&format!("{name}:done")).unwrap().holders.len(), 1);
    }
}
