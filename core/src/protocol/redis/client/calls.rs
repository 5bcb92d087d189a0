//! Maps each operation to its script call, and each reply to a response.

use super::Operation;
use crate::base::error::Result;
use crate::protocol::redis::call::Call;
use crate::protocol::redis::inspection::{read_inspect, read_waiters};
use crate::protocol::redis::protocol::{CommandBuilder, PushMode};
use crate::protocol::redis::renewal::{is_exclusive_lease, renewal_call};
use crate::protocol::redis::replies::{
    Exchange, read_attempt, read_expire, read_expire_set, read_fence_refresh, read_poll,
    read_release, read_release_limit,
};
use crate::protocol::redis::resp::Reply;
use crate::protocol::{FenceRefresh, Request, Response};

/// Returns the script call for an operation; `None` if it needs no script. `is_split` is true while
/// a slot migration has the lock's keys on two servers, so that a call may use only one key.
pub(super) fn script_call(
    commands: &CommandBuilder,
    mode: PushMode,
    operation: &Operation,
    is_split: bool,
) -> Option<Call> {
    let request = match operation {
        Operation::Request(request) => request,
        Operation::Connect | Operation::Command { .. } => return None,
        Operation::Admit { name } => return Some(commands.admit(name)),
    };
    Some(match request {
        Request::Attempt { claim, queue } => commands.acquire(claim, *queue, mode),
        Request::Poll { claims } => commands.poll(claims),
        Request::Withdraw { claim } => commands.cancel(claim),
        Request::Release { claim } | Request::RetryRelease { claim } => {
            if is_split && is_exclusive_lease(claim) {
                commands.release_key(claim)
            } else {
                commands.release(claim)
            }
        }
        Request::ReleaseAll { claims } => commands.release_set(claims),
        Request::Waiters { name } if super::HAS_REPORTS => commands.waiters(name),
        Request::Extend { claims } => {
            Call { is_renewal: true, ..renewal_call(commands, claims, is_split) }
        }
        Request::FenceRefresh { claim } => commands.refresh_fence(claim),
        Request::Inspect { name } | Request::InspectOwn { name } | Request::Follow { name } => {
            commands.inspect(name)
        }
        Request::ForceRelease { name } => commands.force_release(name, None),
        Request::ReleaseHolder { name, holder } => commands.force_release(name, Some(holder)),
        Request::Expire(request) => commands.expire(request, is_split),
        Request::ExpireAll { requests } => commands.expire_set(requests, is_split)?,
        _ => return None,
    })
}

pub(super) fn read_response(
    request: &Request,
    exchange: Exchange,
    reply: &Reply,
) -> Result<Response> {
    Ok(match request {
        Request::Attempt { claim, .. } => read_attempt(claim, exchange, reply)?,
        Request::Poll { claims } => Response::Poll(read_poll(claims, exchange, reply)?),
        Request::FenceRefresh { .. } => {
            let connection = exchange.connection;
            let refreshed = read_fence_refresh(reply)?;
            Response::FenceRefresh(refreshed.map(|(fence, wanted)| FenceRefresh {
                fence,
                wanted,
                connection,
            }))
        }
        Request::Inspect { name } | Request::InspectOwn { name } | Request::Follow { name } => {
            Response::Inspection(read_inspect(name, reply)?)
        }
        Request::Waiters { .. } if super::HAS_REPORTS => Response::Waiters(read_waiters(reply)?),
        Request::ForceRelease { .. } | Request::ReleaseHolder { .. } => {
            Response::Released(read_release(reply)?)
        }
        Request::Expire(request) if request.reads_limit() => {
            Response::Limit(read_release_limit(reply)?)
        }
        Request::Expire(_) => Response::Expiry(read_expire(exchange, reply)?),
        Request::ExpireAll { requests } => read_expire_set(requests, exchange, reply)?,
        _ => Response::Done,
    })
}
