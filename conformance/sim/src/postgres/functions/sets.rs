//! `sql/*_set.sql`: the statements that take, release, reclaim and extend several locks.

use fencelock::model::postgres::Row;

use super::calls::Requester;
use super::pause::pause_for;
use super::{Claim, Result, Transaction, boolean, parse_array, parse_integer, slots};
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
                return self.acquire_set(&claims, parse_integer(text(4)), client);
            }
            "extend_set" => {
                let answer = self.extend_set(&array(0), &array(1), parse_integer(text(2)))?;
                return Ok(vec![Some(answer)]);
            }
            "release_set" => self.release_set(&array(0), &array(1), &integers(2))?,
            "reclaim_set" => self.reclaim_set(&(0..6).map(array).collect::<Vec<_>>())?,
            _ => panic!("the fake PostgreSQL lacks the statement {statement}"),
        };
        Ok(vec![Some(digits), self.durable_setting()])
    }

    fn acquire_set(
        &mut self,
        claims: &[(&str, Claim)],
        ticket: i64,
        client: Option<Requester<'_>>,
    ) -> Result<Row> {
        let is_due = self.tables.tidying.map(|_| boolean(self.due_tidying().is_some()));
        let mut answers = Vec::new();
        let mut undoable = Vec::new();
        let mut has_failed = false;
        for (index, (name, claim)) in claims.iter().enumerate() {
            let row = match client {
                Some(_) => None,
                None if index == 0 => Some(self.row(name)?),
                None => self.find_row(name)?,
            };
            let answer = self.acquire(name, claim, ticket, client.filter(|_| index == 0))?;
            let fence = granted_fence(&answer);
            answers.push(answer);
            let Some(fence) = fence else {
                has_failed = client.is_none();
                break;
            };
            if !row.is_some_and(|row| row.has_token(&claim.token)) {
                undoable.push((name, &claim.token, fence));
            }
        }
        let undone = if has_failed { undoable } else { Vec::new() };
        for &(name, token, fence) in &undone {
            self.release(name, token, fence)?;
        }
        let setting = self.durable_setting();
        Ok(vec![Some(answers.join(",")), is_due, Some(undone.len().to_string()), setting])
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
