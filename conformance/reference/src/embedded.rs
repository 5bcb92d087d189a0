//! Implements [`LockBackend`] with the embedded store's real transactions, on a manual clock.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use fencelock::Result;
use fencelock::model::{self, Grant, ManualClockStore};

use crate::locks::{
    AcquireParams, Client, Features, HolderState, LockBackend, Notification, Op, Response, Token,
    TokenStatus,
};

const NAME: &str = "lock";

/// A lock in an embedded store.
#[derive(Debug)]
pub struct Embedded {
    store: ManualClockStore,
    now_us: i64,
    /// The TTL that each queued token requested, which its grant notification repeats.
    ttls: BTreeMap<Token, i64>,
    slots: BTreeMap<Token, u16>,
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(unsigned(ms))
}

fn token(token: Token) -> model::Token {
    model::Token::from_number(token.0.into()).wanting(token.mode())
}

fn from_model_token(value: &model::Token) -> Token {
    let found = (0..=u8::MAX).map(Token).find(|&known| token(known) == *value);
    found.unwrap_or(Token(u8::MAX))
}

fn holder_state(remaining: Option<u64>) -> HolderState {
    let remaining = remaining.map_or(-2, |ns| signed(ns / 1_000_000));
    HolderState { remaining, foreign: false }
}

impl Embedded {
    /// Creates a store in memory.
    pub fn in_memory() -> Self {
        Self::on(ManualClockStore::in_memory())
    }

    /// Opens a store in a file.
    ///
    /// # Errors
    /// Fails as a `file:` URL would.
    pub fn in_file(path: &Path) -> Result<Self> {
        Ok(Self::on(ManualClockStore::in_file(path)?))
    }

    fn on(store: ManualClockStore) -> Self {
        Self { store, now_us: 0, ttls: BTreeMap::new(), slots: BTreeMap::new() }
    }

    /// Empties the store.
    ///
    /// # Errors
    /// Fails if the store can't be written.
    pub fn reset(&mut self) -> Result<()> {
        self.store.forget()
    }

    fn notifications(&mut self, grants: &[Grant]) -> Vec<Notification> {
        let notifications = grants.iter().map(|grant| {
            let token = from_model_token(&grant.token);
            self.slots.insert(token, grant.granted.slot);
            Notification {
                client: Client(grant.client.parse().unwrap_or(u8::MAX)),
                token,
                fence: signed(grant.granted.fence),
                ttl: self.ttls.get(&token).copied().unwrap_or(0),
            }
        });
        notifications.collect()
    }

    fn acquire(&mut self, params: &AcquireParams) -> Result<(Response, Vec<Notification>)> {
        let claim = model::AcquireRequest {
            name: NAME,
            token: token(params.token),
            ttl_ms: unsigned(params.ttl),
            label: params.label,
            ticket: unsigned(params.ticket),
        };
        let client = params.client.0.to_string();
        let done = self.store.acquire(claim, params.wait, &client, millis(params.window))?;
        let notifications = self.notifications(&done.1);
        let response = match done.0 {
            model::ClaimStatus::Held(granted) => {
                self.slots.insert(params.token, granted.slot);
                Response::Held(signed(granted.fence))
            }
            model::ClaimStatus::OtherKind(_) => Response::OtherKind,
            model::ClaimStatus::Busy { remaining } => Response::Busy(holder_state(remaining)),
            model::ClaimStatus::Queued(queued) => {
                self.ttls.insert(params.token, params.ttl);
                Response::Queued {
                    rank: signed(queued.rank),
                    ticket: signed(queued.ticket),
                    holder_state: holder_state(queued.remaining),
                }
            }
            other => panic!("acquire answered {other:?}"),
        };
        Ok((response, notifications))
    }

    fn poll(
        &mut self,
        client: Client,
        window: i64,
        waiters: &[(Token, i64)],
    ) -> Result<(Response, Vec<Notification>)> {
        let claims: Vec<_> = waiters.iter().map(|&(of, ttl)| (token(of), unsigned(ttl))).collect();
        let done = self.store.poll(NAME, &client.0.to_string(), millis(window), &claims)?;
        let states = done.0.iter().zip(waiters).map(|(status, (of, _))| match status {
            model::ClaimStatus::Held(granted) => {
                self.slots.insert(*of, granted.slot);
                TokenStatus::Held(signed(granted.fence))
            }
            model::ClaimStatus::Queued(queued) => TokenStatus::Queued(signed(queued.rank)),
            model::ClaimStatus::Gone => TokenStatus::Gone,
            other => panic!("poll answered {other:?}"),
        });
        // The store's poll reports only on the tokens, so `inspect` supplies the holder's state.
        let states = states.collect();
        let seen = self.store.inspect(NAME)?.0;
        let holder_state = holder_state(seen.first().map(|seen| seen.remaining));
        Ok((Response::Polled(holder_state, states), self.notifications(&done.1)))
    }

    fn release(&mut self, of: &model::Token) -> Result<(Response, Vec<Notification>)> {
        let (released, grants) = self.store.release(NAME, of)?;
        let response = match released {
            model::Released::NotHeld | model::Released::Unknown => Response::NotHeld,
            model::Released::Freed => Response::Freed,
            model::Released::HandedOn => Response::HandedOn,
        };
        Ok((response, self.notifications(&grants)))
    }

    fn execute(&mut self, op: &Op) -> Result<(Response, Vec<Notification>)> {
        Ok(match op {
            Op::Acquire(params) => self.acquire(params)?,
            Op::Poll(client, window, waiters) => self.poll(*client, *window, waiters)?,
            Op::Release(of) => self.release(&token(*of))?,
            // Like the real backend, release with the holder's token.
            Op::ForceRelease => match self.store.inspect(NAME)?.0.pop() {
                Some(holder) => self.release(&holder.token)?,
                None => (Response::NotHeld, Vec::new()),
            },
            Op::Cancel(of) => {
                let (found, grants) = self.store.cancel(NAME, &token(*of))?;
                let response = match found {
                    (_, true) => Response::PassedOn,
                    (true, false) => Response::LeftQueue,
                    (false, false) => Response::NothingToCancel,
                };
                (response, self.notifications(&grants))
            }
            Op::Extend(of, ttl) => {
                let extended = self.store.extend(NAME, &token(*of), unsigned(*ttl))?;
                (Response::Extended(extended), Vec::new())
            }
            Op::Inspect => {
                let (seen, waiters) = self.store.inspect(NAME)?;
                let grant = seen.first().map(|seen| {
                    (signed(seen.granted.fence), signed(seen.ttl_ms), seen.label.clone())
                });
                let holder_state = holder_state(seen.first().map(|seen| seen.remaining));
                (Response::Inspected { holder_state, grant, waiters: signed(waiters) }, Vec::new())
            }
            Op::Forget => {
                self.store.forget()?;
                (Response::Nothing, Vec::new())
            }
            other => panic!("{other:?} is not known here"),
        })
    }
}

impl LockBackend for Embedded {
    fn features(&self) -> Features {
        Features {
            foreign_clients: false,
            fixed_expiries: false,
            eviction: false,
            data_loss: true,
            listeners: false,
            polling_waiters: false,
            exact_fences: true,
            clock_steps_back: false,
            queues_expire: false,
        }
    }

    fn set_clock(&mut self, now_us: i64) {
        self.now_us = now_us;
        // Truncate the lease clock to whole ms, which is the oracle's resolution.
        self.store.set_clock(unsigned(now_us / 1000 * 1_000_000), unsigned(now_us));
    }

    fn step(&mut self, op: &Op) -> (Response, Vec<Notification>) {
        match self.execute(op) {
            Ok(done) => done,
            Err(error) => panic!("{op:?}: {error}"),
        }
    }

    fn slot(&self, token: Token) -> u16 {
        self.slots.get(&token).copied().unwrap_or(0)
    }
}
