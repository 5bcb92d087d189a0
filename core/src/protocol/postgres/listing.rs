//! Finds the names of the locks that may be in use. The server leaves out the others, of which it
//! keeps an hour's worth.

use super::calls::PostgresService;
use super::replies::unparsable_reply;
use super::statements::{Call, escaped, unescaped};
use crate::base::clock::Moment;
use crate::base::error::Result;
use crate::protocol::NameFilter;

/// How many rows one call of `sql/names.sql` returns at most, and how many it examines. Other calls
/// wait behind it, for about 20 ms.
const MAX_RETURNED: usize = 2000;
const MAX_EXAMINED: usize = 100_000;

impl PostgresService {
    pub(super) async fn names(&self, filter: &NameFilter, deadline: Moment) -> Result<Vec<String>> {
        let prefix = self.commands.key("");
        let pattern = escaped(&filter.pattern);
        let start = format!("{prefix}{}", pattern.split(['*', '?']).next().unwrap_or_default());
        // `?` matches any text here, as an escaped letter has two, and the server may count bytes.
        let like = quote_like(&prefix) + &quote_like(&pattern).replace(['*', '?'], "%");
        let unlike = filter.skipped_suffix.map(|suffix| format!("%{}", quote_like(suffix)));
        let end = end_of_range(&start);
        // The key of the last examined row. Every fence is greater than this one.
        let mut after = [start, "-1".to_owned()];
        let mut names = Vec::new();
        loop {
            let call = || {
                let [name, fence] = after.clone().map(Some);
                let [examined, returned] =
                    [MAX_EXAMINED, MAX_RETURNED].map(|n| Some(n.to_string()));
                let like = Some(like.clone());
                Call::names([name, fence, end.clone(), like, unlike.clone(), examined, returned])
            };
            let page = self.read_call(&self.main, call, deadline).await?;
            let page = page.map_or_default(|reply| reply.rows);
            let mut has_more = page.len() == MAX_RETURNED;
            for row in page {
                let Ok([Some(name), Some(fence), Some(is_wanted), Some(is_last)]) =
                    <[_; 4]>::try_from(row)
                else {
                    return Err(unparsable_reply("names"));
                };
                names.extend((is_wanted == "t").then(|| unescaped(&name)));
                has_more |= is_last == "t";
                after = [name, fence];
            }
            if !has_more {
                return Ok(names);
            }
        }
    }
}

/// Makes a text match only itself in a pattern of `LIKE`.
fn quote_like(text: &str) -> String {
    text.replace('\\', "\\\\").replace('%', "\\%").replace('_', "\\_")
}

/// Returns a text that sorts after all that begin with `start`; `None` if there is no such bound.
/// Only an ASCII letter is raised, as every encoding of a database has the next one, too.
fn end_of_range(start: &str) -> Option<String> {
    let at = start.rfind(|letter| letter < '\x7f')?;
    Some(format!("{}{}", &start[..at], char::from(start.as_bytes()[at] + 1)))
}
