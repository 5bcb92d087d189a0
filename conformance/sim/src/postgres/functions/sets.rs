//! `sql/acquire_set.sql`: the statement that takes several locks.

use fencelock::model::postgres::Row;

use super::calls::Requester;
use super::{Claim, Result, Transaction, boolean};

/// The fence in an answer of `acquire()`, if that is a grant.
pub(in crate::postgres) fn granted_fence(answer: &str) -> Option<i64> {
    answer.split(' ').next()?.parse().ok()
}

impl Transaction<'_> {
    pub(super) fn acquire_set(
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
        let setting = self.is_durable.then(|| "on".to_owned());
        Ok(vec![Some(answers.join(",")), is_due, Some(undone.len().to_string()), setting])
    }
}
