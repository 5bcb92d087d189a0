//! Calls by token, which act on a lock through its owner token alone. The holder has abandoned the
//! lease, possibly in another process.

use std::sync::Arc;
use std::time::Duration;

use super::background_jobs::BackgroundJob;
use super::{Action, Event, Machine, ReplyTo, Request, Response, why};
use crate::base::clock::{Moment, valid_until};
use crate::base::error::{Error, ErrorKind, LossReason, Result};
use crate::base::expiry::{Expiry, ExpirySupport, MAX_EXPIRY_MS, TokenAction, needs_redis};
use crate::base::ids::CallId;
use crate::base::impossible::impossible;
use crate::base::options::{DEFAULT_TTL, check_ttl, whole_ms};
use crate::base::token::Token;
use crate::decisions::release::Backoff;
use crate::decisions::replica_tries::check_replicas;
use crate::protocol::{Change, Claim, ExpiryRequest, Fixed, Inspection, Limit, Mode, Released};

/// How long a release is retried after its caller got an error. The lock's expiry is not known
/// here, and there may be none.
const BACKGROUND_RELEASE: Duration = Duration::from_secs(3600);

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

/// Identifies the work of a call on one of its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TokenCallId {
    pub(crate) call: CallId,
    /// The lock's index in its set (`token_sets.rs`); 0 for a call on one lock.
    pub(super) index: u32,
}

/// What restores the expiry that a lock had before a call changed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ExpiryUndo {
    /// The old expiry. It counts from the response, so it is never earlier than the server's.
    pub(super) expires_at: Moment,
    /// The limit of the change, which spares a later holder with the same value.
    limit: Limit,
    /// The number of the change. The undoing gets the next one, which no call has. With a new number,
    /// the server would ignore a later call that has waited for its turn meanwhile.
    number: u64,
}

/// The work of a call by token on one lock, until it has ended.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "model", derive(PartialEq, Eq, Hash))]
pub(super) struct TokenCall {
    pub(super) name: Arc<str>,
    action: TokenAction,
    /// The owner token of a lease; `None` if the server acts on any token.
    lease: Option<Token>,
    min_replicas: u32,
    since: Moment,
    /// When retries end.
    until: Moment,
    /// Whether the call has failed for its caller. Only a release continues then.
    is_in_background: bool,
    /// The request that is in flight, or will be retried.
    request: Request,
    backoff: Backoff,
    /// The lease's remaining time at its inspection, which happened after `since`.
    inspected: Duration,
    /// Set once the lock of a set has its new expiry.
    undo: Option<ExpiryUndo>,
}

/// What follows a response.
enum Next {
    Request(Request),
    /// The call ends with the lock's expiry, or with `None` if the token does not hold the lock.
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

fn renewal(claim: Claim, wanted: u32) -> Request {
    let claims = vec![Arc::new(claim)];
    if wanted == 0 { Request::Extend { claims } } else { Request::Replicate { claims, wanted } }
}

/// Checks the action's time, and returns the action in its simplest form.
fn normalize_action(action: TokenAction) -> Result<TokenAction> {
    match action {
        TokenAction::Set(Expiry::After(Duration::ZERO)) => return Ok(TokenAction::Release),
        TokenAction::Set(expiry) => expiry.check()?,
        TokenAction::Replace(time) => Expiry::After(time).check()?,
        TokenAction::AtLeast(ttl) => check_ttl(ttl)?,
        TokenAction::Add(ms) if ms.unsigned_abs() > MAX_EXPIRY_MS => {
            let advice = "give less than 2^53 ms";
            return Err(Error::invalid(format!("the time to add is {ms} ms"), advice));
        }
        _ => {}
    }
    Ok(action)
}

/// A lower bound for the remaining time of the lease with this token. PostgreSQL's holder ids are
/// not hashes of the token, so there the holder that ends first is used.
fn remaining(seen: &Inspection, token: Token) -> Option<Duration> {
    let hash = sha1_smol::Sha1::from(token.as_bytes()).digest().to_string();
    match seen.holders.iter().find(|holder| hash.starts_with(&holder.id)) {
        Some(holder) => holder.remaining,
        None => seen.holders.iter().filter_map(|holder| holder.remaining).min(),
    }
}

impl TokenCall {
    pub(super) fn is_release(&self) -> bool {
        self.action == TokenAction::Release
    }

    /// Whether the server can change this lock together with the others of its set.
    pub(super) fn is_batched(&self) -> bool {
        matches!(self.request, Request::ExpireAll { .. })
    }

    /// Until when the call waits for responses.
    fn last_deadline(&self, response_timeout: Duration) -> Moment {
        self.until.max(self.since + response_timeout)
    }

    /// The request about the lock's expiry, if the call has one.
    fn expiry_mut(&mut self) -> Option<&mut ExpiryRequest> {
        self.request.expiries_mut().first_mut().map(Arc::make_mut)
    }

    /// Makes a call that sets an expiry the undoing of an earlier change.
    pub(super) fn make_undo(&mut self, undo: ExpiryUndo) {
        if let Some(ExpiryRequest { limit, change: Change::Set { number, .. }, .. }) =
            self.expiry_mut()
        {
            *limit = undo.limit;
            *number = undo.number + 1;
        }
    }

    /// Whether the request may be retried although the server may have executed it.
    fn may_be_retried(&self) -> bool {
        !matches!(self.request, Request::ReleaseHolder { .. })
            && self.request.expiries().iter().all(|request| request.may_be_retried())
    }

    /// Whether this is the response to a retried release that has found the lock gone.
    fn may_hide_loss(&self, response: &Response) -> bool {
        self.action == TokenAction::Release
            && match response {
                Response::Released(Released::Unknown) => true,
                Response::Released(Released::NotHeld) | Response::Expiry(None) => {
                    self.backoff.maybe_done()
                }
                _ => false,
            }
    }

    /// Translates the action into a renewal, for a lock that is a lease with `left` remaining.
    fn renewal_after(&self, token: Token, left: Duration) -> Result<Request> {
        let (ttl, wanted) = match self.action {
            TokenAction::Set(expiry) => (expiry.as_lease()?, self.min_replicas),
            TokenAction::Replace(time) => (Expiry::After(time).as_lease()?, self.min_replicas),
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
            TokenAction::Set(Expiry::After(time)) | TokenAction::Replace(time)
                if until.is_some() && self.inspected > time =>
            {
                Err(needs_redis("a shorter expiry"))
            }
            _ => {
                let seen = valid_until(self.since, self.inspected);
                Ok(Next::End(until.map(|until| until.max(seen))))
            }
        }
    }

    fn handle_response(
        &mut self,
        response: Response,
        expiries: ExpirySupport,
        now: Moment,
    ) -> Result<Next> {
        match (response, self.request.expiries().first(), self.lease) {
            (Response::Changed { until, before: Expiry::After(left) }, ..)
                if expiries == ExpirySupport::Lease =>
            {
                self.inspected = left;
                self.after_renewal(Some(until))
            }
            (Response::Changed { until, before }, Some(request), _) => {
                let expires_at =
                    if let Expiry::After(left) = before { now + left } else { Moment::NEVER };
                if let Change::Set { number, .. } | Change::Replace { number, .. } = request.change
                {
                    self.undo = Some(ExpiryUndo { expires_at, limit: request.limit, number });
                }
                self.handle_response(Response::Expiry(Some(until)), expiries, now)
            }
            (Response::Released(released), ..) => {
                let was_held = released != Released::NotHeld || self.backoff.maybe_done();
                Ok(Next::End(was_held.then_some(self.since)))
            }
            (Response::Expiry(Some(until)), Some(request), _)
                if self.min_replicas > 0 && request.change.sets_expiry() && until > self.since =>
            {
                // The request names the lock's value alone, so the claim's own token plays no part.
                let mut claim = claim(&self.name, Token::from_bits(0), DEFAULT_TTL);
                claim.fixed = Some(Arc::new(Fixed::new(request.value.clone(), Expiry::Never)));
                Ok(Next::Request(renewal(claim, self.min_replicas)))
            }
            (Response::Limit(limit), Some(_), _) => {
                let Some(limit) = limit else { return Ok(Next::End(None)) };
                // No request so far can have changed the lock.
                self.backoff = Backoff::default();
                if let Some(request) = self.expiry_mut() {
                    request.limit = Limit::Fence(limit);
                }
                Ok(Next::Request(self.request.clone()))
            }
            (Response::Expiry(None), ..) if self.action == TokenAction::Release => {
                Ok(Next::End(self.backoff.maybe_done().then_some(self.since)))
            }
            (Response::Expiry(until), ..) => Ok(Next::End(until)),
            (Response::Inspection(seen), _, Some(token)) => {
                let Some(left) = remaining(&seen, token) else { return Ok(Next::End(None)) };
                self.inspected = left;
                self.renewal_after(token, left).map(Next::Request)
            }
            (Response::Extended(mut each), ..) if each.len() == 1 => {
                self.after_renewal(each.remove(0).1?)
            }
            (Response::Replicated(mut each), ..) if each.len() == 1 => {
                self.after_renewal(check_replicas(each.remove(0).1?, self.min_replicas)?)
            }
            (response, ..) => Err(why(Ok(response))),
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
        call: CallId,
        request: TokenRequest<'_>,
        now: Moment,
    ) -> Result<()> {
        self.now = now;
        let action = self.check_token_action(request.action)?;
        let id = TokenCallId { call, index: 0 };
        match self.new_token_call(TokenRequest { action, ..request }, false)? {
            Some(pending) => self.begin_token_call(id, pending),
            None => self.events.push_back(Event::Held { call, valid: None }),
        }
        Ok(())
    }

    /// Refuses a call by token that this client can't make. Returns the action in its simplest form.
    pub(super) fn check_token_action(&self, action: TokenAction) -> Result<TokenAction> {
        self.check_open_or_in_grace_period()?;
        if self.expiries == ExpirySupport::Session {
            return Err(Error::new(
                ErrorKind::Unsupported,
                "a lease on ZooKeeper belongs to its session, so its token is of no use to another",
                "release it where it was acquired, or use Redis, PostgreSQL or a file",
            ));
        }
        normalize_action(action)
    }

    /// Prepares the work on one lock; `None` if no lock of this backend can have the token. With
    /// `is_in_set`, its requests can be joined with those of other locks.
    pub(super) fn new_token_call(
        &self,
        request: TokenRequest<'_>,
        is_in_set: bool,
    ) -> Result<Option<TokenCall>> {
        let TokenRequest { name, token, action, outage, min_replicas } = request;
        let name = Arc::from(name);
        let lease = Token::parse(token);
        let is_batched = is_in_set && self.max_set_size > 1;
        let first = self.first_request(&name, token, lease, action, is_batched)?;
        Ok(first.map(|first| TokenCall {
            name,
            action,
            lease,
            min_replicas,
            since: self.now,
            until: self.now + outage.unwrap_or(self.response_timeout),
            is_in_background: false,
            request: match first {
                Request::Extend { claims } => Request::renewal(claims, min_replicas),
                Request::Expire(one) if is_batched => Request::ExpireAll { requests: vec![one] },
                other => other,
            },
            backoff: Backoff::default(),
            inspected: Duration::ZERO,
            undo: None,
        }))
    }

    /// Sends the first request about one lock.
    pub(super) fn begin_token_call(&mut self, id: TokenCallId, pending: TokenCall) {
        if let Request::Release { claim } = &pending.request {
            // This client may have the lease, held or abandoned.
            self.handle_lease_ended(claim.token, LossReason::Refused);
        }
        self.token_calls.insert(id, pending);
        self.send_token_request(id);
    }

    /// Builds the call's first request; `None` if no lock of this backend can have the token.
    fn first_request(
        &self,
        name: &Arc<str>,
        token: &[u8],
        lease: Option<Token>,
        action: TokenAction,
        is_batched: bool,
    ) -> Result<Option<Request>> {
        let is_stored = self.expiries == ExpirySupport::Stored
            && lease.is_none_or(|token| token.mode() == Mode::Exclusive);
        let change = match (action, lease) {
            (TokenAction::ReleaseHolder, _) => {
                let holder = String::from_utf8_lossy(token).into();
                return Ok(Some(Request::ReleaseHolder { name: name.clone(), holder }));
            }
            (TokenAction::AtLeast(ttl), lease) => {
                return Ok(Some(renewal(claim(name, lease.ok_or_else(foreign_token)?, ttl), 0)));
            }
            (TokenAction::Release, Some(token)) => {
                return Ok(Some(Request::Release {
                    claim: Arc::new(claim(name, token, DEFAULT_TTL)),
                }));
            }
            // Such a server extends the leases of a set by one request, and inspects them on the way.
            (TokenAction::Set(Expiry::After(time)) | TokenAction::Replace(time), Some(_))
                if is_batched && self.expiries == ExpirySupport::Lease =>
            {
                Change::Replace { ms: whole_ms(Expiry::After(time).as_lease()?), number: 0 }
            }
            _ if !is_stored => return Ok(lease.map(|_| Request::InspectOwn { name: name.clone() })),
            (TokenAction::Check, _) => Change::Check,
            (TokenAction::Release, None) => Change::Release,
            (TokenAction::Set(expiry), _) => Change::Set { expiry, number: self.last_request_id },
            (TokenAction::Replace(time), _) => {
                Change::Replace { ms: whole_ms(time), number: self.last_request_id }
            }
            // The server keeps no receipt for the number 0.
            (TokenAction::Add(ms), _) => Change::Add { ms, number: self.last_request_id + 1 },
        };
        let limit = match lease.map(|token| self.background_jobs.kept_fence(token, name)) {
            // Unlike a lease's token, a chosen one can be the next holder's, too.
            None if change != Change::Check => Limit::Read { age_ms: 0 },
            // After the expiry, a late copy of the acquire can take the lock again. The holder must
            // not rely on that grant, which this client will cancel.
            Some(Some(fence)) => Limit::Fence(fence + 1),
            _ => Limit::None,
        };
        let request = ExpiryRequest { name: name.clone(), value: token.into(), change, limit };
        Ok(Some(Request::Expire(Arc::new(request))))
    }

    pub(super) fn send_token_request(&mut self, id: TokenCallId) {
        let Some(pending) = self.token_calls.get(&id) else {
            return impossible!("a call by token goes on after its end");
        };
        let last = pending.last_deadline(self.response_timeout);
        let deadline = last.min(self.now + self.response_timeout);
        let mut request = pending.request.clone();
        self.update_age(id, &mut request);
        self.send_request(ReplyTo::Token(id), request, deadline);
    }

    /// The id of the request by which a call goes on, right after a response to it.
    pub(crate) fn next_token_request(&self, call: CallId) -> Option<u64> {
        match self.actions.back()? {
            Action::Request { request_id, reply_to: ReplyTo::Token(id), .. } => {
                (id.call == call).then_some(*request_id)
            }
            _ => None,
        }
    }

    /// Tells the server how long ago a call began, if its release goes on in the background.
    pub(super) fn update_age(&self, id: TokenCallId, request: &mut Request) {
        let Some(pending) = self.token_calls.get(&id).filter(|call| call.is_in_background) else {
            return;
        };
        // The caller has moved on, and may have acquired the lock again with the same token.
        let age_ms = whole_ms(self.now.since(pending.since));
        for request in request.expiries_mut().iter_mut().filter(|request| request.reads_limit()) {
            Arc::make_mut(request).limit = Limit::Read { age_ms };
        }
    }

    pub(super) fn handle_token_response(&mut self, id: TokenCallId, response: Result<Response>) {
        let Some(pending) = self.token_calls.get_mut(&id) else {
            return impossible!("a call by token has ended before its response");
        };
        if response.as_ref().is_ok_and(|response| pending.may_hide_loss(response)) {
            self.log_records.extend(self.warnings.possibly_lost(&pending.name, self.now));
        }
        if matches!(response, Ok(Response::Released(Released::HandedOn))) {
            *self.waits.last_hand_over = Some((pending.name.clone(), self.now));
        }
        let next = response
            .and_then(|response| pending.handle_response(response, self.expiries, self.now));
        // A missing permission is no outage, so the caller gets that error at once. An expired
        // login is replaced, and its error is retryable.
        let may_retry = next.as_ref().is_err_and(|error| {
            (error.kind() != ErrorKind::Denied || error.is_retryable())
                && (pending.may_be_retried() || !error.is_ambiguous())
        });
        let retry_at = pending.backoff.next_retry(&next).map(|pause| self.now + pause);
        // As for a single attempt, a lost response is no outage yet: the server may only have stalled.
        let is_lost = next.as_ref().is_err_and(|error| error.is_ambiguous() && !error.is_refusal());
        let until =
            if is_lost { pending.last_deadline(self.response_timeout) } else { pending.until };
        let result = match (next, retry_at) {
            (Err(_), Some(at)) if may_retry && at < until => {
                self.background_jobs.add(BackgroundJob::RetryTokenCall(id), at);
                return;
            }
            (Err(error), Some(at))
                if may_retry
                    && pending.action == TokenAction::Release
                    && !pending.is_in_background =>
            {
                (pending.is_in_background, pending.until) = (true, at + BACKGROUND_RELEASE);
                self.log_records.extend(self.warnings.not_released(
                    &pending.name,
                    &error,
                    self.now,
                ));
                let error = error.at(&pending.name);
                self.background_jobs.add(BackgroundJob::RetryTokenCall(id), at);
                return self.report_token_result(id, Err(error), None);
            }
            (Ok(Next::Request(request)), _) => {
                pending.request = request;
                return self.send_token_request(id);
            }
            (Ok(Next::End(until)), _) => Ok(until),
            (Err(error), _) if pending.backoff.maybe_done() => {
                Err(error.maybe_done().at(&pending.name))
            }
            (Err(error), _) => Err(error.at(&pending.name)),
        };
        if let Some(ended) = self.token_calls.remove(&id).filter(|call| !call.is_in_background) {
            let result = result.map(|until| until.map(|until| time_between(ended.since, until)));
            self.report_token_result(id, result, ended.undo);
        }
    }

    /// Reports for how long a lock is held: to its set, or else to the caller.
    fn report_token_result(
        &mut self,
        id: TokenCallId,
        result: Result<Option<Duration>>,
        undo: Option<ExpiryUndo>,
    ) {
        match result {
            _ if self.token_sets.contains_key(&id.call) => {
                self.note_member_result(id, result, undo);
            }
            Ok(valid) => self.events.push_back(Event::Held { call: id.call, valid }),
            Err(error) => self.fail(id.call, error),
        }
    }
}

/// The time from one moment to another; `Duration::MAX` if that never comes.
pub(super) fn time_between(since: Moment, until: Moment) -> Duration {
    if until == Moment::NEVER { Duration::MAX } else { until.since(since) }
}

#[cfg(test)]
mod tests;
