//! Fuzzes the parsers of script replies: any value is parsed or rejected, and no reply gives a lease
//! that outlasts its TTL.

use std::sync::Arc;
use std::time::Duration;

use fencelock::ErrorKind;
use fencelock::model::parse::read_inspect;
use fencelock::model::{
    Answer, Claim, Exchange, Moment, PushMode, Received, Token, decode, read_acquire, read_extend,
    read_poll, read_release, received,
};

use crate::bytes::Bytes;

/// Longer than any heartbeat (protocol, "The client's part").
const MAX_POLL_DELAY: Duration = Duration::from_secs(11);

fn check(answer: &Answer, claim: &Claim, exchange: Exchange) {
    match *answer {
        Answer::Granted { valid_until, .. } => {
            assert!(valid_until < exchange.sent + claim.ttl(), "valid for longer than its TTL");
        }
        Answer::Queued { poll_at, .. } => {
            assert!(
                poll_at >= exchange.now && poll_at < exchange.now + MAX_POLL_DELAY,
                "{poll_at:?}"
            );
        }
        Answer::Busy { .. } | Answer::Gone => {}
    }
}

pub(crate) fn run(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let (many, ttl_ms) = (usize::from(bytes.byte()) % 4, 50 + bytes.size() % 86_399_950);
    let mode = if bytes.byte() & 1 == 0 { PushMode::Channel } else { PushMode::None };
    let jitter = f64::from(bytes.byte()) / 256.0;
    let sent = Moment::from_nanos(1_000_000_000_000);
    let exchange =
        Exchange { sent, now: sent + Duration::from_millis(3), mode, jitter, connection: 0 };
    let claim = Arc::new(Claim::new("fuzz".into(), Token::from_number(7), ttl_ms, "".into()));
    let claims = vec![claim.clone(); many];
    let Some(Ok(Received::Reply(value))) = decode(bytes.rest(), 4096).into_iter().next() else {
        return;
    };
    let value = match received(value) {
        Ok(value) => value,
        Err(error) => {
            assert!(!matches!(error.kind(), ErrorKind::Internal | ErrorKind::Lost), "{error}");
            return;
        }
    };
    if let Ok(answer) = read_acquire(&claim, exchange, &value) {
        check(&answer, &claim, exchange);
    }
    if let Ok(answers) = read_poll(&claims, exchange, &value) {
        assert_eq!(answers.len(), claims.len());
        for answer in &answers {
            check(answer, &claim, exchange);
        }
    }
    if let Ok(Some(until)) = read_extend(&claim, exchange, &value) {
        assert!(until < sent + claim.ttl());
    }
    if let Ok(seen) = read_inspect("fuzz", &value) {
        assert!(seen.name == "fuzz" && seen.holders.iter().all(|holder| !holder.id.is_empty()));
    }
    let _ = read_release(&value);
}
