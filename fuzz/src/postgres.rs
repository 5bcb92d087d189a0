//! Fuzzes the PostgreSQL decoder: a message decodes the same however its bytes arrive, and no input
//! makes the client panic.

use fencelock::model::postgres::decode;

pub(crate) fn run(mut data: &[u8]) {
    while let Ok(Some((message, length))) = decode(data) {
        let (own, rest) = data.split_at(length);
        assert_eq!(decode(own), Ok(Some((message, length))), "it depends on the next message");
        assert_eq!(decode(&own[..length - 1]), Ok(None), "it was read before its end");
        data = rest;
    }
}
