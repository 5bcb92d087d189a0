//! The retries of a call by token.

use std::time::Duration;

use crate::base::error::Result;
use crate::base::expiry::{ExpirySupport, TokenAction};
use crate::decisions::machine::Event;
use crate::decisions::machine::test_fixture::{SECOND, START, Stage, error_of, refusal, silence};
use crate::protocol::Response;

#[test]
fn an_extension_is_repeated_after_a_lost_response_but_not_in_an_outage() {
    let extend = |mut responses: Vec<Result<Response>>| {
        let mut stage = Stage::new(5 * SECOND, ExpirySupport::Stored);
        stage.round_trip = Duration::from_millis(70);
        stage.act_on_token(TokenAction::Replace(SECOND));
        stage.run(|_| responses.remove(0))
    };
    let extended = extend(vec![Err(silence()), Ok(Response::Expiry(Some(START + SECOND)))]);
    assert!(matches!(extended, Event::Held { valid: Some(_), .. }), "{extended:?}");
    assert!(!error_of(extend(vec![Err(refusal())])).is_ambiguous());
    assert!(error_of(extend(vec![Err(silence()), Err(refusal())])).is_ambiguous());
}
