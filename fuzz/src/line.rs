//! Fuzzes the line protocol between the conformance suite and its drivers: lines must round-trip.

use fencelock_conformance::line::{Message, Request, decode, encode};

pub(crate) fn run(data: &[u8]) {
    let line = String::from_utf8_lossy(data);
    let encoded = encode(&line);
    assert!(!encoded.contains(char::is_whitespace), "{encoded:?}");
    assert_eq!(decode(&encoded).as_deref(), Ok(&*line));
    if let Ok(request) = Request::parse(&line) {
        assert_eq!(Request::parse(&request.to_string()), Ok(request));
    }
    if let Ok(said) = Message::parse(&line) {
        assert_eq!(Message::parse(&said.to_string()), Ok(said));
    }
}
