//! The commands by which a server is asked, and their answers.

use super::{
    Answered, Ask, Call, Exchange, PushMode, Question, Reply, Result, Speaker, Turn, read_acquire,
    read_inspect, read_poll, read_release, read_turn,
};
use crate::backend::redis::answers::read_expire;
use crate::backend::redis::extension::{extension, is_alone};

/// The request by which something is asked; `None` if it is enough that there is a connection. `is_split` if the lock's
/// keys are on two servers just now, so that none can serve more than one of them.
pub(super) fn call(
    speaker: &Speaker,
    mode: PushMode,
    question: &Question,
    is_split: bool,
) -> Option<Call> {
    let ask = match question {
        Question::Ask(ask) => ask,
        Question::Listen => return None,
        Question::Admit { name } => return Some(speaker.admit(name)),
    };
    Some(match ask {
        Ask::Replicate { .. } | Ask::LetLapse { .. } => return None,
        Ask::Attempt { claim, queue } => speaker.acquire(claim, *queue, mode),
        Ask::Poll { claims } => speaker.poll(claims),
        Ask::Withdraw { claim } => speaker.cancel(claim),
        Ask::Release { claim } if is_split && is_alone(claim) => speaker.release_key(claim),
        Ask::Release { claim } => speaker.release(claim),
        Ask::Extend { claims } => extension(speaker, claims, is_split),
        Ask::Turn { claim } => speaker.turn(claim),
        Ask::Inspect { name } => speaker.inspect(name),
        Ask::ForceRelease { name } => speaker.force_release(name),
        Ask::ReleaseHolder { name, holder } => speaker.release_holder(name, holder),
        Ask::Expire(request) => speaker.expire(request, is_split),
    })
}

pub(super) fn read(ask: &Ask, exchange: Exchange, reply: &Reply) -> Result<Answered> {
    Ok(match ask {
        Ask::Attempt { claim, .. } => Answered::Attempt(read_acquire(claim, exchange, reply)?),
        Ask::Poll { claims } => Answered::Poll(read_poll(claims, exchange, reply)?),
        Ask::Turn { .. } => {
            let connection = exchange.connection;
            let turn = read_turn(reply)?;
            Answered::Turn(turn.map(|(fence, wanted)| Turn { fence, wanted, connection }))
        }
        Ask::Inspect { name } => Answered::Seen(read_inspect(name, reply)?),
        Ask::ForceRelease { .. } | Ask::ReleaseHolder { .. } => {
            Answered::Released(read_release(reply)?)
        }
        Ask::Expire(_) => Answered::Expiry(read_expire(exchange, reply)?),
        _ => Answered::Done,
    })
}
