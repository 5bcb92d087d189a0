//! `detach` and `adopt` under races and failures. The scenarios have the usual cases.

use std::sync::{Barrier, mpsc};
use std::thread;
use std::time::Duration;

use fencelock::blocking::Client;
use fencelock::{ClientOptions, ErrorKind, LossReason};

use crate::common::{FAILING_WAIT, HANG_LIMIT, LONG_TTL, Stage, eventually};

const KEEP: Option<Duration> = Some(Duration::from_secs(300));

#[test]
fn one_of_many_workers_adopts_a_text() {
    let stage = Stage::new();
    let text = Client::connect(&stage.url()).unwrap().lock("a").acquire().unwrap().detach(KEEP);
    let (text, start) = (text.unwrap(), Barrier::new(8));
    let adopt = || {
        let client = Client::connect(&stage.url()).unwrap();
        start.wait();
        client.adopt(&text)
    };
    let outcomes = thread::scope(|scope| {
        [(); 8].map(|()| scope.spawn(adopt)).map(|worker| worker.join().unwrap())
    });
    let losses = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()?.loss());
    assert_eq!(losses.collect::<Vec<_>>(), [LossReason::Refused; 7]);
}

#[test]
fn a_text_does_not_adopt_a_later_grant_to_its_token() {
    let stage = Stage::new();
    let client = Client::connect(&stage.url()).unwrap();
    let lease = client.lock("a").acquire().unwrap();
    let text = lease.detach(KEEP).unwrap();
    let record = format!("{} 300000 {} ", lease.fence() + 1, lease.owner_token());
    redis::Cmd::set("{a}:fl:f", record).exec(&mut stage.server.connection()).unwrap();
    assert_eq!(client.adopt(&text).unwrap_err().loss(), Some(LossReason::Refused));
}

#[test]
fn a_failed_detach_releases_the_lock() {
    let stage = Stage::new();
    stage.query::<()>("ACL SETUSER app on >secret ~* &* +@all");
    let client = Client::connect(&stage.url().replace("//", "//app:secret@")).unwrap();
    let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    stage.query::<()>("ACL SETUSER app -pexpire");
    let error = lease.detach(KEEP).unwrap_err();
    assert!(!error.is_retryable() && error.lock() == Some("a"), "{error}");
    eventually("the lock is free", || !stage.query::<bool>("EXISTS a"));
}

#[test]
fn a_detach_without_a_response_says_that_the_lock_may_stay_taken() {
    let stage = Stage::new();
    let options = ClientOptions::new().response_timeout(FAILING_WAIT);
    let client = Client::connect_with(&stage.url(), options).unwrap();
    let lease = client.lock("a").ttl(LONG_TTL).acquire().unwrap();
    stage.query::<()>("CLIENT PAUSE 300000 WRITE");
    // A blocked thread would report a stalled engine instead, if that gets no core for a second.
    let (done, outcome) = mpsc::channel();
    let _detach = lease.begin_detach(KEEP, move |text| done.send(text).unwrap()).unwrap();
    let error = outcome.recv_timeout(HANG_LIMIT).unwrap().unwrap_err();
    assert!(error.to_string().contains("keep the client open"), "{error}");
    stage.query::<()>("CLIENT UNPAUSE");
    eventually("the lock is free", || !stage.query::<bool>("EXISTS a"));
}

#[test]
fn a_lock_adopts_only_its_own_text_and_only_alone() {
    let client = Client::connect("memory:adoption").unwrap();
    let text = client.lock("a").acquire().unwrap().detach(KEEP).unwrap();
    assert_eq!(client.lock("b").adopt(&text).unwrap_err().kind(), ErrorKind::InvalidArgument);
    let shared = client.lock("a").shared(true).adopt(&text).unwrap_err();
    assert_eq!(shared.kind(), ErrorKind::Unsupported);
    client.adopt(&text).unwrap().release().unwrap();
}

#[test]
fn a_caller_of_a_lingering_lock_cannot_detach() {
    let client = Client::connect("memory:adoption").unwrap();
    let lease = client.lock("busy").linger(Duration::from_secs(1)).acquire().unwrap();
    assert_eq!(lease.detach(KEEP).unwrap_err().kind(), ErrorKind::Unsupported);
    lease.release().unwrap();
}
