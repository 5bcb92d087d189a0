//! Encodes the calls of the fenced script, which the host sends by the program's Redis client.

use fencelock::Result;
use fencelock::fenced::{ScriptCall, script_call, set_script_call};

use crate::input::Input;

/// Whose fencing tokens the script checks. That decides how [`encode_call`] reads a description.
#[derive(Clone, Copy)]
pub(crate) enum Holder {
    /// One lease. The description has its fencing token and its lock's name.
    Lease,
    /// A set of leases. In place of a lock's name, the description has the results of the export
    /// `fenced_locks` for each client, joined into one text.
    Set,
}

/// Builds a call from a description of `count` numbers and their texts. Returns the number of keys,
/// and the keys and arguments, each with its length as a `u32` before it.
pub(crate) fn encode_call(
    holder: Holder,
    description: &[u8],
    count: usize,
) -> Result<(u32, Vec<u8>)> {
    let mut input = Input::new(description, count);
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it saturates")]
    let fence =
        input.number(0).filter(|fence| fence.fract() == 0.0).map_or(0, |fence| fence as u64);
    let (name, mark) = (input.text(1).unwrap_or_default(), input.bytes(2));
    let (mut commands, mut at) = (Vec::new(), 3);
    while let Some(words) = input.count(at) {
        let end = (at + 1).saturating_add(words as usize).min(count);
        commands.push((at + 1..end).map(|word| input.bytes(word).unwrap_or_default()).collect());
        at = end;
    }
    let ScriptCall { keys, args, .. } = match holder {
        Holder::Lease => script_call(&name, fence, mark, &commands)?,
        Holder::Set => set_script_call(&name, mark, &commands)?,
    };
    let length = |length: usize| u32::try_from(length).unwrap_or(u32::MAX);
    let mut encoded = Vec::new();
    for word in keys.iter().chain(&args) {
        encoded.extend(length(word.len()).to_le_bytes());
        encoded.extend(word);
    }
    Ok((length(keys.len()), encoded))
}
