//! A listing on Redis is whole, or it fails and says why.

use fencelock::ErrorKind;
use fencelock::blocking::Client;
use fencelock_testserver::{TestCluster, TestServer};

use crate::common::{LONG_TTL, Stage, connect_patiently, eventually};
use crate::proxy::{self, Action};

#[test]
fn a_proxy_that_refuses_scan_in_its_own_words_gives_an_error_that_names_it() {
    let server = TestServer::start();
    let port = proxy::start(vec![server.port()], |words| match &*words[0] {
        b"SCAN" => Action::Refuse("invalid request"),
        _ => Action::Pass(0),
    });
    let client = Client::connect(&format!("redis://127.0.0.1:{port}")).unwrap();
    let error = client.list("*", 10).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Backend);
    assert!(error.to_string().contains("SCAN failed"), "{error}");
}

#[test]
fn a_pattern_has_at_most_4096_bytes() {
    let client = Client::connect("memory:").unwrap();
    let _lease = client.lock("long-pattern").ttl(LONG_TTL).acquire().unwrap();
    assert_eq!(client.list(&format!("{:*<4096}", "long-pattern"), 10).unwrap().len(), 1);
    let error = client.list(&"*".repeat(4097), 10).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    assert!(error.to_string().contains("4096"), "{error}");
}

#[test]
fn a_listing_that_matches_in_several_slices_is_whole() {
    let stage = Stage::new();
    let folder = fencelock_testserver::create_dir();
    for url in [stage.url(), format!("file:{}/locks", folder.display()), "memory:".to_owned()] {
        let client = connect_patiently(&url).unwrap();
        let lock = |number| client.lock(format!("{number:a>490}")).ttl(LONG_TTL).acquire().unwrap();
        let _leases: Vec<_> = (0..30).map(lock).collect();
        assert_eq!(client.list(&format!("*{}7", "a".repeat(400)), 100).unwrap().len(), 1);
        assert_eq!(client.list(&format!("*{}*", "a?".repeat(200)), 100).unwrap().len(), 30);
    }
    std::fs::remove_dir_all(folder).unwrap();
}

mod ci {
    use super::*;

    #[test]
    fn a_client_that_only_lists_finds_a_new_node_of_its_cluster() {
        let mut cluster = TestCluster::start(1, 0);
        let observer = Client::connect(&cluster.url()).unwrap();
        assert_eq!(observer.list("*", 10).unwrap(), []);
        cluster.add_primary();
        cluster.ignore_silence();
        cluster.move_slot(cluster.slot_of("a"), &cluster.servers()[1]);
        let holder = Client::connect(&cluster.url()).unwrap();
        let _lease = holder.lock("a").ttl(LONG_TTL).acquire().unwrap();
        eventually("the lock is listed", || observer.list("*", 10).unwrap().len() == 1);
    }
}
