//! Calls about a lock that only its token names: its holder has abandoned the lease, maybe in
//! another process.

use std::sync::Arc;
use std::time::Duration;

use super::chores::Chore;
use super::{Answered, Ask, Event, Machine, Purpose, why};
use crate::backend::{Change, Claim, ExpiryRequest, Fixed, Inspection, Mode, Released};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::expiry::{Expiry, ExpirySupport, MAX_EXPIRY_MS, TokenAction, needs_redis};
use crate::base::options::{DEFAULT_TTL, check_ttl, whole_ms};
use crate::base::token::Token;
use crate::decisions::release::Repetition;
use crate::decisions::replica_tries::enough;

/// The arguments of a call by token.
#[derive(Clone, Copy)]
pub(crate) struct TokenRequest<'a> {
    pub(crate) name: &'a str,
    pub(crate) token: &'a [u8],
    pub(crate) action: TokenAction,
    /// How long the request is retried; `None` for the response timeout.
    pub(crate) outage: Option<Duration>,
    /// How many replicas must have a new expiry.
    pub(crate) min_replicas: u32,
}

impl<'a> TokenRequest<'a> {
    /// Renews a lease for at least `ttl`, or releases it without one. Refuses another library's
    /// token.
    pub(crate) fn for_lease(name: &'a str, token: &'a str, ttl: Option<Duration>) -> Result<Self> {
        Token::parse(token.as_bytes()).ok_or_else(|| foreign_token().at(name))?;
        let action = ttl.map_or(TokenAction::Release, TokenAction::AtLeast);
        Ok(Self { name, token: token.as_bytes(), action, outage: None, min_replicas: 0 })
    }
}

/// A call by token that has not ended.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct TokenCall {
    name: Arc<str>,
    action: TokenAction,
    /// The owner token of a lease; `None` if the server acts on any token.
    lease: Option<Token>,
    min_replicas: u32,
    since: Moment,
    /// When retries end.
    until: Moment,
    /// The request that is under way, or to be retried.
    ask: Ask,
    repetition: Repetition,
    /// How long the lease lasted when it was inspected. The call began before that.
    inspected: Duration,
}

/// What follows a response.
enum Next {
    Ask(Ask),
    /// The call ends: the lock is held until then, or the token does not hold it.
    End(Option<Moment>),
}

fn foreign_token() -> Error {
    Error::invalid(
        "the owner token is not one of fencelock's",
        "pass the token of the lease as it is; another library's lock needs that library",
    )
}

fn claim(name: &Arc<str>, token: Token, ttl: Duration) -> Claim {
    Claim::new(name.clone(), token, whole_ms(ttl), "".into())
}

fn renewal(claim: Claim, wanted: u32) -> Ask {
    let claims = vec![Arc::new(claim)];
    if wanted == 0 { Ask::Extend { claims } } else { Ask::Replicate { claims, wanted } }
}

/// Checks the action's time, and returns the action in its simplest form.
fn checked(action: TokenAction) -> Result<TokenAction> {
    match action {
        TokenAction::Set(Expiry::After(Duration::ZERO)) => return Ok(TokenAction::Release),
        TokenAction::Set(expiry) => expiry.check()?,
        TokenAction::AtLeast(ttl) => check_ttl(ttl)?,
        TokenAction::Add(ms) if ms.unsigned_abs() > MAX_EXPIRY_MS => {
            let advice = "give less than 2^53 ms";
            return Err(Error::invalid(format!("the time to add is {ms} ms"), advice));
        }
        _ => {}
    }
    Ok(action)
}

/// How long the lease with this token lasts at least. PostgreSQL has other ids: there the holder
/// that ends first counts.
fn remaining(seen: &Inspection, token: Token) -> Option<Duration> {
    let hash = sha1_smol::Sha1::from(token.as_bytes()).digest().to_string();
    match seen.holders.iter().find(|holder| hash.starts_with(&holder.id)) {
        Some(holder) => holder.remaining,
        None => seen.holders.iter().filter_map(|holder| holder.remaining).min(),
    }
}

impl TokenCall {
    /// Whether the request may be sent again although the server may have carried it out. Somebody
    /// else may hold the lock with a chosen token by then.
    fn is_idempotent(&self) -> bool {
        match &self.ask {
            Ask::Expire(request) => request.change.is_idempotent(),
            Ask::ReleaseHolder { .. } => false,
            _ => true,
        }
    }

    /// The renewal that stands for the action, where the lock is a lease that lasts `left`.
    fn renewal_after(&self, token: Token, left: Duration) -> Result<Ask> {
        let (ttl, wanted) = match self.action {
            TokenAction::Set(expiry) => (expiry.as_lease()?, self.min_replicas),
            TokenAction::Add(ms) => {
                let more = u64::try_from(ms).map_err(|_| needs_redis("a shorter expiry"))?;
                (Expiry::After(left + Duration::from_millis(more)).as_lease()?, self.min_replicas)
            }
            // A renewal never shortens a lease, so this one only shows whether the token holds it.
            _ => (Duration::ZERO, 0),
        };
        Ok(renewal(claim(&self.name, token, ttl.max(Duration::from_millis(1))), wanted))
    }

    fn after_renewal(&self, until: Option<Moment>) -> Result<Next> {
        match self.action {
            TokenAction::Set(Expiry::After(time)) if until.is_some() && self.inspected > time => {
                Err(needs_redis("a shorter expiry"))
            }
            _ => {
                let seen = valid_until(self.since, self.inspected);
                Ok(Next::End(until.map(|until| until.max(seen))))
            }
        }
    }

    fn handle_response(&mut self, answer: Answered) -> Result<Next> {
        match (answer, &self.ask, self.lease) {
            (Answered::Released(released), ..) => {
                let was_held = released != Released::NotHeld || self.repetition.maybe_done();
                Ok(Next::End(was_held.then_some(self.since)))
            }
            (Answered::Expiry(Some(until)), Ask::Expire(request), _)
                if self.min_replicas > 0 && request.change.sets_expiry() && until > self.since =>
            {
                // The request names the lock's value alone, so the claim's own token plays no part.
                let mut claim = claim(&self.name, Token::from_bits(0), DEFAULT_TTL);
                claim.fixed = Some(Arc::new(Fixed::new(request.value.clone(), Expiry::Never)));
                Ok(Next::Ask(renewal(claim, self.min_replicas)))
            }
            (Answered::Expiry(until), ..) => Ok(Next::End(until)),
            (Answered::Seen(seen), _, Some(token)) => {
                let Some(left) = remaining(&seen, token) else { return Ok(Next::End(None)) };
                self.inspected = left;
                self.renewal_after(token, left).map(Next::Ask)
            }
            (Answered::Extended(mut each), ..) if each.len() == 1 => {
                self.after_renewal(each.remove(0).1?)
            }
            (Answered::Replicated(mut each), ..) if each.len() == 1 => {
                self.after_renewal(enough(each.remove(0).1?, self.min_replicas)?)
            }
            (answer, ..) => Err(why(Ok(answer))),
        }
    }
}

impl Machine {
    /// Begins a call by token, which ends with [`Event::Held`] or [`Event::Failed`].
    ///
    /// # Errors
    ///
    /// `InvalidArgument`, `Unsupported` and `Closed`, without an event.
    pub(crate) fn act_on_token(
        &mut self,
        call: u32,
        request: TokenRequest<'_>,
        now: Moment,
    ) -> Result<()> {
        self.now = now;
        self.check_open_for_holders()?;
        if self.expiries == ExpirySupport::Session {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "a lease on ZooKeeper belongs to its session, so its token is of no use to another",
                "release it where it was acquired, or use Redis, PostgreSQL or a file",
            ));
        }
        let (name, action) = (Arc::from(request.name), checked(request.action)?);
        let lease = Token::parse(request.token);
        let Some(ask) = self.first_request(&name, request.token, lease, action)? else {
            self.events.push_back(Event::Held { call, valid: None });
            return Ok(());
        };
        let ask = match ask {
            Ask::Extend { claims } if request.min_replicas > 0 => {
                Ask::Replicate { claims, wanted: request.min_replicas }
            }
            ask => ask,
        };
        if let Ask::Release { claim } = &ask {
            // This client may have the lease, held or abandoned.
            self.lease_ended(claim.token, LossReason::Refused);
        }
        let pending = TokenCall {
            name,
            action,
            lease,
            min_replicas: request.min_replicas,
            since: now,
            until: now + request.outage.unwrap_or(self.response_timeout),
            ask,
            repetition: Repetition::default(),
            inspected: Duration::ZERO,
        };
        self.token_calls.insert(call, pending);
        self.send_token_request(call);
        Ok(())
    }

    /// `None` if no lock of this backend can have the token.
    fn first_request(
        &self,
        name: &Arc<str>,
        token: &[u8],
        lease: Option<Token>,
        action: TokenAction,
    ) -> Result<Option<Ask>> {
        let is_stored = self.expiries == ExpirySupport::Stored
            && lease.is_none_or(|token| token.mode() == Mode::Exclusive);
        let change = match (action, lease) {
            (TokenAction::ReleaseHolder, _) => {
                let holder = String::from_utf8_lossy(token).into();
                return Ok(Some(Ask::ReleaseHolder { name: name.clone(), holder }));
            }
            (TokenAction::AtLeast(ttl), lease) => {
                return Ok(Some(renewal(claim(name, lease.ok_or_else(foreign_token)?, ttl), 0)));
            }
            (TokenAction::Release, Some(token)) => {
                return Ok(Some(Ask::Release { claim: Arc::new(claim(name, token, DEFAULT_TTL)) }));
            }
            _ if !is_stored => return Ok(lease.map(|_| Ask::Inspect { name: name.clone() })),
            (TokenAction::Check, _) => Change::Check,
            (TokenAction::Release, None) => Change::Release,
            (TokenAction::Set(expiry), _) => Change::Set { expiry, number: self.asked },
            (TokenAction::Add(ms), _) => Change::Add(ms),
        };
        let request = ExpiryRequest { name: name.clone(), value: token.into(), change };
        Ok(Some(Ask::Expire(Arc::new(request))))
    }

    pub(super) fn send_token_request(&mut self, call: u32) {
        let Some(pending) = self.token_calls.get(&call) else { return };
        let last = pending.until.max(pending.since + self.response_timeout);
        let deadline = last.min(self.now + self.response_timeout);
        self.ask(Purpose::Token { call }, pending.ask.clone(), deadline);
    }

    pub(super) fn handle_token_response(&mut self, call: u32, answer: Result<Answered>) {
        let Some(pending) = self.token_calls.get_mut(&call) else { return };
        let next = answer.and_then(|answer| pending.handle_response(answer));
        // A missing permission is no outage, so the caller gets that error at once.
        let may_retry = next.as_ref().is_err_and(|error| {
            error.kind() != ErrorKind::Denied && (pending.is_idempotent() || !error.is_ambiguous())
        });
        let retry_at = pending.repetition.again(&next).map(|pause| self.now + pause);
        let event = match (next, retry_at) {
            (Err(_), Some(at)) if may_retry && at < pending.until => {
                self.chores.add(Chore::RetryTokenCall(call), at);
                return;
            }
            (Ok(Next::Ask(ask)), _) => {
                pending.ask = ask;
                return self.send_token_request(call);
            }
            (Ok(Next::End(until)), _) => {
                let valid = until.map(|until| match until {
                    Moment::NEVER => Duration::MAX,
                    until => until.since(pending.since),
                });
                Event::Held { call, valid }
            }
            (Err(error), _) => Event::Failed { call, error: error.at(&pending.name) },
        };
        self.token_calls.remove(&call);
        self.events.push_back(event);
    }
}
