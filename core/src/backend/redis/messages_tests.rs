//! What the engine's connection tells when it is opened.

use std::sync::mpsc;
use std::time::Duration;

use fencelock_testserver::TestServer;

use super::wire::Doubt;
use super::*;
use crate::backend::{Scope, Signal};
use crate::base::{token, url};
use crate::process::engine;

pub(super) fn backend(url: &str, sink: SignalSink) -> Arc<RedisBackend> {
    let options = ClientOptions::new();
    let url::Url::Redis(url) = url::parse(url).unwrap() else { panic!("no Redis") };
    let endpoint = Arc::new(Endpoint::new(url, &options).unwrap());
    Arc::new(RedisBackend::new(endpoint, &options, token::client_id().unwrap(), sink))
}

pub(super) fn listen(backend: &Arc<RedisBackend>, lock: Option<&'static str>) {
    let backend = backend.clone();
    let deadline = Moment::now() + Duration::from_secs(30);
    engine::block_on(async move { backend.listen(lock, deadline).await }).unwrap().unwrap();
}

#[test]
fn a_connection_that_replaces_another_has_everybody_look() {
    let server = TestServer::start();
    let (told, heard) = mpsc::channel();
    let backend = backend(&server.url(), Arc::new(move |signal| told.send(signal).unwrap()));
    let suspect = || Signal::Suspect(Scope::Server(0));
    listen(&backend, None);
    listen(&backend, None);
    assert!(heard.try_recv().is_err(), "nothing was missed");
    // As after an answer that did not come in time: no end of the connection is heard.
    let server = &backend.topology.named;
    server.note_doubt(server.trust(), (Doubt::Silent, wire::too_late()));
    listen(&backend, None);
    // The old one has ended, and the new one is there.
    assert_eq!([heard.recv(), heard.recv()], [Ok(suspect()), Ok(suspect())]);
}

/// The engine's connection is opened by one task for all who need it, so a wait without end would stop every renewal.
#[test]
fn a_connection_that_broke_before_its_subscription_says_so() {
    let server = TestServer::start();
    let backend = backend(&server.url(), Arc::new(drop));
    let listening = engine::block_on(async move {
        let (server, deadline) = (&backend.topology.named, Moment::now() + Duration::from_secs(30));
        let connection = server.engine_connection(deadline).await.unwrap();
        connection.close(wire::broken("it was cut"));
        let listening =
            connection.listen(server.engines_listener(), false, &server.speaker, deadline);
        tokio::time::timeout(Duration::from_secs(5), listening).await
    });
    assert!(listening.unwrap().expect("it waits for ever").unwrap_err().is_retryable());
}
