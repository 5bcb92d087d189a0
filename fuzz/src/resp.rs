//! Fuzzes the RESP decoder: however the input is split, it agrees with the `redis` crate.

use fencelock::model::{Received, Reply, decode};

use crate::bytes::Bytes;

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let step = usize::from(bytes.byte()) + 1;
    let text = data.get(1..).unwrap_or_default();
    let whole = decode(text, text.len().max(1));
    assert_eq!(whole, decode(text, step), "cut by {step}");
    // A line that ends in a bare LF, or has a bare CR, is read differently; no server sends one.
    let bare = |pair: &[u8]| (pair[0] == b'\r') != (pair[1] == b'\n');
    if text.first() == Some(&b'\n') || text.windows(2).any(bare) {
        return;
    }
    if let (Some(Ok(Received::Reply(ours))), Ok(theirs)) =
        (whole.first(), redis::parse_redis_value(text))
    {
        let theirs = Reply::from(theirs);
        assert!(are_equivalent(ours, &theirs), "{ours:?} {theirs:?}");
    }
}

/// Compares two replies, allowing for known differences: we shorten and sanitize an error's text, and
/// keep a number that is not an integer as text.
fn are_equivalent(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Text(_), Reply::Nil) | (Reply::Error(_), Reply::Error(_)) => true,
        (Reply::List(ours), Reply::List(theirs)) => {
            ours.len() == theirs.len()
                && std::iter::zip(ours, theirs).all(|(ours, theirs)| are_equivalent(ours, theirs))
        }
        _ => ours == theirs,
    }
}
