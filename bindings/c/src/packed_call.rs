//! The call of the fenced script in flat buffers, for languages in which each call into C is slow.

use std::ffi::c_char;

use fencelock::fenced::ScriptCall;

use crate::boundary::{Out, data, run_export};
use crate::error::{Failure, fencelock_error};
use crate::fenced::Authority;
use crate::lease::fencelock_lease;

fn take_number(rest: &mut &[u8]) -> Option<usize> {
    let (number, after) = rest.split_first_chunk()?;
    *rest = after;
    usize::try_from(u32::from_le_bytes(*number)).ok()
}

/// Splits packed commands into their words; `None` if they end too early.
fn unpack(mut rest: &[u8]) -> Option<Vec<Vec<&[u8]>>> {
    let mut commands = Vec::new();
    while !rest.is_empty() {
        let count = take_number(&mut rest)?;
        let words = (0..count).map(|_| {
            let length = take_number(&mut rest)?;
            rest.split_off(..length)
        });
        commands.push(words.collect::<Option<_>>()?);
    }
    Some(commands)
}

/// Packs a call; `None` if a number has more than 32 bits.
fn pack(call: &ScriptCall) -> Option<Vec<u8>> {
    let number = |number: usize| u32::try_from(number).ok().map(u32::to_le_bytes);
    let words = || call.keys.iter().chain(&call.args);
    let mut packed = Vec::with_capacity(8 + words().map(|word| 4 + word.len()).sum::<usize>());
    packed.extend(number(call.keys.len())?);
    packed.extend(number(call.args.len())?);
    for word in words() {
        packed.extend(number(word.len())?);
        packed.extend_from_slice(word);
    }
    Some(packed)
}

/// As `fencelock_fenced_call`, with flat buffers. Their numbers have 32 bits, in little-endian order,
/// and a word is its length followed by its bytes. `commands` has, for each command, the number of
/// its words and these words. `call` gets the number of the script's keys, that of its arguments, and
/// then all of them as words.
///
/// `*call_len` is the size of the result. If that exceeds `call_capacity`, the function succeeds
/// without writing to `call`: call it again with more room. Any thread.
///
/// Errors: as `fencelock_fenced_call`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_call_packed(
    lease: *const fencelock_lease,
    name: *const c_char,
    name_len: usize,
    fence: u64,
    mark: *const c_char,
    mark_len: usize,
    commands: *const u8,
    commands_len: usize,
    call: *mut u8,
    call_capacity: usize,
    call_len: *mut usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_call_packed", error, || {
        let call_len = Out::new(call_len, "call_len")?;
        if call.is_null() && call_capacity != 0 {
            return Err(Failure::invalid(format!("call is NULL, but its size is {call_capacity}")));
        }
        let authority = Authority::read(lease, (name, name_len), fence)?;
        let commands = unpack(data(commands.cast(), commands_len, "commands")?)
            .ok_or_else(|| Failure::invalid("commands ends within a command: check its lengths"))?;
        let packed = pack(&authority.script_call((mark, mark_len), &commands)?)
            .ok_or_else(|| Failure::invalid("the commands are too large: split them"))?;
        if packed.len() <= call_capacity {
            // SAFETY: `packed` is never empty, so `call` is not NULL. The header requires it to have
            // `call_capacity` writable bytes, and `packed` is a new allocation.
            unsafe { call.copy_from_nonoverlapping(packed.as_ptr(), packed.len()) };
        }
        call_len.set(packed.len());
        Ok(())
    })
}
