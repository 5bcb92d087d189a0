//! `sql/sets.sql` and the files of single statements, which take, release, reclaim and extend several locks.

use fencelock::model::postgres::Row;

use super::calls::Requester;
use super::pause::pause_for;
use super::{Claim, MAX_ROWS, Result, Transaction, boolean, parse_array, parse_integer, slots};
use crate::ms;
use crate::postgres::database::Abort;

/// The fence in an answer of `acquire()`, if that is a grant.
pub(in crate::postgres) fn granted_fence(answer: &str) -> Option<i64> {
    answer.split(' ').next()?.parse().ok()
}

impl Transaction<'_> {
    /// Runs the statement of this name, and returns its one row.
    pub(super) fn run_set(&mut self, statement: &str, values: &[Option<String>]) -> Result<Row> {
        let text = |at: usize| values[at].as_deref().unwrap_or_default();
        let array = |at| parse_array(text(at));
        let integers = |at| array(at).into_iter().map(parse_integer).collect::<Vec<_>>();
        let digits = match statement {
            "acquire_set" => {
                let leases = array(1).into_iter().zip(integers(2)).zip(array(3));
                let claims = leases.map(|((token, ttl), label)| Claim {
                    token: token.into(),
                    ttl,
                    label: label.into(),
                });
                let claims: Vec<_> = array(0).into_iter().zip(claims).collect();
                let client = values[5].as_deref().map(|id| (id, matches!(text(6), "t" | "true")));
                let is_due = self.tables.tidying.map(|_| boolean(self.due_tidying().is_some()));
                let answers = match self.acquire_free(&claims, client.is_some())? {
                    Some(answers) => answers,
                    None => self.acquire_each(&claims, parse_integer(text(4)), client)?,
                };
                return Ok(vec![Some(answers), is_due]);
            }
            "extend_set" => {
                let answer = self.extend_set(&array(0), &array(1), parse_integer(text(2)))?;
                return Ok(vec![Some(answer)]);
            }
            "release_set" => {
                return Ok(vec![Some(self.release_set(&array(0), &array(1), &integers(2))?)]);
            }
            "reclaim_set" => self.reclaim_set(&(0..6).map(array).collect::<Vec<_>>())?,
            _ => panic!("the fake PostgreSQL lacks the statement {statement}"),
        };
        Ok(vec![Some(digits), self.durable_setting()])
    }

    /// The fast path of `acquire_set()`; `None` if it doesn't apply.
    fn acquire_free(&mut self, claims: &[(&str, Claim)], waits: bool) -> Result<Option<String>> {
        let is_free = |(name, claim): &&(&str, Claim)| {
            self.tables.locks.get(*name).is_none_or(|lock| {
                let joins_readers = slots(&claim.token) == Some(0)
                    && lock.reading
                    && lock.sharing < MAX_ROWS
                    && !self.tables.sharers.iter().any(|sharer| sharer.token == claim.token);
                lock.token.is_none() && lock.waiting <= 0 && (lock.sharing <= 0 || joins_readers)
            })
        };
        let (free, rest) = claims.split_at(claims.iter().take_while(is_free).count());
        let is_held = |(name, claim): &(&str, Claim)| {
            self.tables.locks.get(*name).is_some_and(|lock| {
                lock.token.as_ref().is_some_and(|token| *token != claim.token)
                    && (self.now + 1..=self.end_of(lock.ttl)).contains(&lock.until)
            })
        };
        let pause = claims.iter().map(|(_, claim)| pause_for(claim.ttl)).max().unwrap_or(0);
        if free.is_empty()
            || claims.windows(2).any(|pair| pair[0].0 == pair[1].0)
            || !rest.first().is_none_or(is_held)
            || self.opens(pause, 20_000) != Some(0)
        {
            return Ok(None);
        }
        if !waits && !rest.is_empty() {
            return Ok(Some("0 0,".repeat(free.len()) + "busy"));
        }
        if !free.iter().all(|(name, _)| self.may_mint(name)) {
            return Ok(None);
        }
        let mut answers = Vec::new();
        for (name, claim) in free {
            let mut lock = self.row(name)?;
            self.give(&mut lock, claim, 0)?;
            answers.push(format!("{} 0", lock.fence));
            self.save(lock);
        }
        answers.extend(rest.first().map(|_| "busy".to_owned()));
        Ok(Some(answers.join(",")))
    }

    fn acquire_each(
        &mut self,
        claims: &[(&str, Claim)],
        ticket: i64,
        client: Option<Requester<'_>>,
    ) -> Result<String> {
        let mut answers = Vec::new();
        let mut undoable = Vec::new();
        let mut has_failed = false;
        for (index, (name, claim)) in claims.iter().enumerate() {
            let row = match client {
                Some(_) => None,
                None if index == 0 => Some(self.row(name)?),
                None => self.find_row(name)?,
            };
            let was_held = row.is_some_and(|row| row.has_token(&claim.token))
                || self.tables.sharer(&claim.token).is_some();
            let answer = self.acquire(name, claim, ticket, client.filter(|_| index == 0))?;
            let fence = granted_fence(&answer);
            answers.push(answer);
            let Some(fence) = fence else {
                has_failed = client.is_none();
                break;
            };
            if !was_held {
                undoable.push((name, &claim.token, fence));
            }
        }
        let undone = if has_failed { undoable } else { Vec::new() };
        for &(name, token, fence) in &undone {
            self.release(name, token, fence)?;
        }
        Ok(answers.join(","))
    }

    /// The last column of a statement that sets `synchronous_commit` for all its calls.
    fn durable_setting(&self) -> Option<String> {
        self.is_durable.then(|| "on".to_owned())
    }

    /// A locked row is skipped at once, as a transaction takes no time.
    fn release_set(&mut self, names: &[&str], tokens: &[&str], fences: &[i64]) -> Result<String> {
        let mut digits = String::new();
        for ((&name, token), &fence) in names.iter().zip(tokens).zip(fences) {
            let is_locked = self.database.row_locks.updated.contains(name);
            digits += if is_locked { "3" } else { self.release(name, token, fence)? };
        }
        Ok(digits)
    }

    /// `columns` has an array for each argument of `reclaim()`.
    fn reclaim_set(&mut self, columns: &[Vec<&str>]) -> Result<String> {
        let mut digits = String::new();
        for (at, name) in columns[0].iter().enumerate() {
            let integer = |column: usize| parse_integer(columns[column][at]);
            let claim = Claim {
                token: columns[1][at].into(),
                ttl: integer(3),
                label: columns[4][at].into(),
            };
            match self.reclaim(name, &claim, integer(2), integer(5))? {
                "unready" => return Ok("unready".to_owned()),
                digit => digits += digit,
            }
        }
        Ok(digits)
    }

    fn extend_set(&mut self, names: &[&str], tokens: &[&str], ttl: i64) -> Result<String> {
        let now = self.now;
        let mut leases = Vec::new();
        for (&name, &token) in names.iter().zip(tokens) {
            let lease = if slots(token).is_some() {
                let sharer = self.tables.sharer(token).filter(|sharer| *sharer.name == *name);
                sharer.map(|it| (it.fence, it.until, it.ttl))
            } else {
                let lock = self.tables.locks.get(name).filter(|lock| lock.has_token(token));
                if lock.is_some() && self.database.row_locks.updated.contains(name) {
                    return Err(Abort::RowIsLocked(ms(200)));
                }
                lock.map(|it| (it.fence, it.until, it.ttl))
            };
            leases.push(lease.filter(|(_, until, _)| *until > now));
        }
        if self.opens(pause_for(ttl), 0).is_none() {
            return Ok("unready".to_owned());
        }
        let Some(leases) = leases.into_iter().collect::<Option<Vec<_>>>() else {
            return Ok("lost".to_owned());
        };
        let fences: Vec<_> = leases.iter().map(|(fence, ..)| *fence).collect();
        self.extend(names, tokens, &fences, &vec![ttl; names.len()], false)?;
        let left =
            leases.iter().map(|(_, until, ttl)| ((until - now) / 1_000).min(*ttl).to_string());
        Ok(left.collect::<Vec<_>>().join(","))
    }
}
