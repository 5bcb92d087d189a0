//! Fuzzes the messages on a client's channel: a parsed message must round-trip.

use fencelock::model::{CommandBuilder, Signal};

use crate::bytes::Bytes;

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let builder = CommandBuilder::new("fuzz", bytes.text());
    let payload = bytes.line();
    let Some(message) = builder.read_message(payload) else { return };
    let (name, token, grant) = match &message.signal {
        Signal::Granted { name, token, grant } => (name, token, grant),
        Signal::Ended { token, .. } => {
            return assert!(payload.starts_with(&[b"E ", token.as_bytes()].concat()));
        }
        Signal::Poll(_) => {
            return assert!(payload.starts_with(format!("P {}", builder.prefix).as_bytes()));
        }
        _ => unreachable!("a message grants a lock, ends a lease, or asks for a poll"),
    };
    let key = format!("{}{name}", builder.prefix);
    assert!(payload.ends_with(key.as_bytes()), "another lock");
    let more = u8::from(message.others_may_enter);
    let text = format!(" {} 7 {} {more} {key}", grant.fence, grant.slot);
    let said = [b"S ", token.as_bytes(), text.as_bytes()].concat();
    assert_eq!(builder.read_message(&said).as_ref(), Some(&message));
    // A client with another prefix must ignore the message.
    let other = CommandBuilder { prefix: format!("{key}!"), ..builder.clone() };
    assert_eq!(other.read_message(&said), None);
}
