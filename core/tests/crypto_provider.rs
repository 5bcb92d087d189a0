//! A process can install only one provider in rustls, so this test has a program of its own.
#![cfg(all(unix, feature = "ring"))]

use fencelock::{ClientOptions, ErrorKind, blocking::Client};
use rustls::crypto::CryptoProvider;

#[test]
fn the_program_chooses_the_provider_of_rustls() {
    let server = fencelock_testserver::reserve_port();
    let connect = || {
        let options = ClientOptions::new().danger_accept_invalid_certs(true);
        Client::connect_with(&format!("rediss://127.0.0.1:{server}"), options).unwrap_err()
    };
    let error = connect();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");

    #[expect(deprecated, reason = "ring is quicker to build")]
    let ring = rustls::crypto::ring::default_provider();
    let unusable = CryptoProvider { cipher_suites: Vec::new(), ..ring };
    assert!(unusable.install_default().is_ok(), "fencelock has installed a provider");
    let error = connect();
    assert!(error.to_string().contains("no usable cipher suites"), "{error}");
}
