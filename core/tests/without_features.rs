//! A program that turns off every feature still has the whole API for servers: `docs/languages/rust.md` says so. Lint compiles this
//! file without the features, too.

use fencelock::{Client, ClientOptions, ErrorKind, blocking};

#[test]
fn a_client_needs_no_feature() {
    let options = ClientOptions::new().prefix("test:");
    let connecting = Client::connect_with("redis://h/one", options);
    drop(connecting);
    let error = blocking::Client::connect("redis://h/one").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidArgument, "{error}");
}
