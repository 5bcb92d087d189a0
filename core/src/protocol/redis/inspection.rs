//! Reads who holds a lock and how many wait, from the server's reply.

use std::time::Duration;

use super::resp::Reply;
use crate::base::error::Result;
use crate::protocol::times::elapsed;
use crate::protocol::{Holder, Inspection, unparsable_reply};

pub(crate) fn read_inspect(name: &str, reply: &Reply) -> Result<Inspection> {
    let read = || {
        let (waiters, holders) = reply.list()?.split_first()?;
        let unmarked = holders.strip_suffix(&[Reply::Int(1)]);
        let holders = unmarked.unwrap_or(holders).iter().map(read_holder).collect::<Option<_>>()?;
        let inspection = Inspection::new(name.to_owned(), holders, waiters.unsigned()?);
        Some(Inspection { is_rebuilt: unmarked.is_some(), ..inspection })
    };
    read().ok_or_else(|| unparsable_reply("inspect"))
}

fn read_holder(holder: &Reply) -> Option<Holder> {
    let [id, foreign, fence, ttl, remaining, Reply::Text(label), slot, now] = holder.list()? else {
        return None;
    };
    Some(Holder {
        id: id.text()?.to_owned(),
        foreign: foreign.int().is_some_and(|foreign| foreign != 0),
        fence: fence.unsigned().filter(|&fence| fence > 0),
        ttl: ttl.unsigned().filter(|&ttl| ttl > 0).map(Duration::from_millis),
        remaining: remaining.unsigned().map(Duration::from_millis),
        held: fence.unsigned().zip(now.unsigned()).and_then(|(fence, now)| elapsed(fence, now)),
        label: String::from_utf8_lossy(label).into_owned(),
        slot: u16::try_from(slot.unsigned()?).ok()?,
        seen_at: now.unsigned(),
    })
}

pub(super) fn read_waiters(reply: &Reply) -> Result<Vec<crate::protocol::Waiter>> {
    let read = || {
        let (now, waiters) = reply.list()?.split_first()?;
        let waiter = |waiter: &Reply| {
            let [id, Reply::Text(label), joined] = waiter.list()? else { return None };
            Some(crate::protocol::Waiter {
                id: id.text()?.to_owned(),
                label: String::from_utf8_lossy(label).into_owned(),
                waited: elapsed(joined.unsigned().unwrap_or(0), now.unsigned()?),
            })
        };
        waiters.iter().map(waiter).collect::<Option<Vec<_>>>()
    };
    read().ok_or_else(|| unparsable_reply("waiters"))
}
