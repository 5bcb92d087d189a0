//! The call of the fenced script as arrays of words, which Redis clients for C take.

use std::ffi::c_char;

use fencelock::fenced::{self, ScriptCall};

use crate::boundary::{Out, array, c_text, data, run_export};
use crate::error::{Failure, fencelock_error};
use crate::fenced::Authority;
use crate::handle::{self, Kind, Registry};
use crate::lease::fencelock_lease;

/// The most commands of a call, and words of a command. It turns a wrong count into an error.
const MAX_COUNT: usize = 1 << 24;

/// A Redis command as a list of words, beginning with its name.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_command {
    /// The number of words.
    pub count: usize,
    /// The words.
    pub words: *const *const c_char,
    /// The length of each word, which may then contain any bytes. NULL if all are texts that end in
    /// NUL.
    pub lengths: *const usize,
}

impl fencelock_command {
    fn read<'a>(&self) -> Result<Vec<&'a [u8]>, Failure> {
        let words = array(self.words, self.count, "words", MAX_COUNT)?.iter();
        if self.lengths.is_null() {
            return words.map(|word| c_text(*word, "a word").map(str::as_bytes)).collect();
        }
        let lengths = array(self.lengths, self.count, "lengths", MAX_COUNT)?;
        words.zip(lengths).map(|(word, length)| data(*word, *length, "a word")).collect()
    }
}

/// The call of the script that runs commands only under a fencing token.
#[derive(Debug)]
pub struct fencelock_script_call {
    _opaque: [u8; 0],
}

/// The arrays of one `fencelock_command`. The addresses are numbers, so that threads can share them.
struct Arrays {
    words: Vec<usize>,
    lengths: Vec<usize>,
}

impl Arrays {
    fn new(head: [&'static str; 2], tail: &[Vec<u8>]) -> Self {
        let all = || head.into_iter().map(str::as_bytes).chain(tail.iter().map(Vec::as_slice));
        // An empty word has a dangling address, which some languages reject as corrupt.
        let start = |word: &[u8]| if word.is_empty() { c"".as_ptr().cast() } else { word.as_ptr() };
        Self {
            words: all().map(|word| start(word).expose_provenance()).collect(),
            lengths: all().map(<[u8]>::len).collect(),
        }
    }
}

/// The value behind a `fencelock_script_call` handle.
struct Call {
    by_hash: Arrays,
    by_source: Arrays,
    /// The words after the script, to which the arrays point.
    _tail: Vec<Vec<u8>>,
}

impl From<ScriptCall> for Call {
    fn from(call: ScriptCall) -> Self {
        let key_count = call.keys.len().to_string().into_bytes();
        let tail: Vec<_> = [key_count].into_iter().chain(call.keys).chain(call.args).collect();
        Self {
            by_hash: Arrays::new(["EVALSHA", fenced::sha1()], &tail),
            by_source: Arrays::new(["EVAL", fenced::SOURCE], &tail),
            _tail: tail,
        }
    }
}

impl Kind for Call {
    type Opaque = fencelock_script_call;
    const NUMBER: u64 = 13;
    const NAME: &'static str = "fencelock_script_call";

    fn registry() -> &'static Registry<Self> {
        static CALLS: Registry<Call> = Registry::new();
        &CALLS
    }
}

/// Builds the call that makes Redis run all `commands` under a fencing token, or none. Send
/// `fencelock_script_call_command` with your own Redis client, and pass the reply to
/// `fencelock_fenced_check`. Free `*call` with `fencelock_script_call_free`.
///
/// Pass either `lease`, with an empty `name` and a `fence` of 0, or NULL with the lock's name
/// including its prefix and the fencing token. If `mark` is NULL, the commands run while the lease
/// holds, and the data must be on the lock's server. Otherwise `mark` is a key in any Redis, and they
/// run if no greater token has used it. Does not block. Any thread.
///
/// With a set from `fencelock_lease_join`, the commands run only while every lease is still held,
/// apart from those already released. That needs at most 500 locks, on one server and in one slot,
/// and no mark: otherwise the call fails with `FENCELOCK_UNSUPPORTED`. The lease of several locks
/// (`fencelock_options_add_lock`) is checked in the same way. To write under one of those locks,
/// first take the others out with `fencelock_lease_next`.
///
/// Errors: `FENCELOCK_LOST`, `FENCELOCK_NOT_HELD`. Without a mark, `FENCELOCK_UNSUPPORTED` if the
/// lock lingers or is not on Redis. `FENCELOCK_INVALID_ARGUMENT`, also for a command that is empty,
/// has more than 7,000 words, or can't run in a script.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_fenced_call(
    lease: *const fencelock_lease,
    name: *const c_char,
    name_len: usize,
    fence: u64,
    mark: *const c_char,
    mark_len: usize,
    commands: *const fencelock_command,
    command_count: usize,
    call: *mut *mut fencelock_script_call,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_fenced_call", error, || {
        let call = Out::new(call, "call")?;
        let authority = Authority::read(lease, (name, name_len), fence)?;
        let commands = array(commands, command_count, "commands", MAX_COUNT)?.iter();
        let commands = commands.map(fencelock_command::read).collect::<Result<Vec<_>, _>>()?;
        let built = authority.script_call((mark, mark_len), &commands)?;
        call.set(handle::hand_out(Call::from(built))?);
        Ok(())
    })
}

/// Gets the command to send: `EVALSHA` if `with_source` is 0, otherwise `EVAL`. Send the first, and
/// the second only after the error `NOSCRIPT`. Never repeat a command whose reply was lost, as it may
/// have run. The words don't end in NUL. The call owns them, and they are valid until it is freed.
/// Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_script_call_command(
    call: *const fencelock_script_call,
    with_source: i32,
    command: *mut fencelock_command,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_script_call_command", error, || {
        let command = Out::new(command, "command")?;
        let call = handle::find::<Call>(call)?;
        let Arrays { words, lengths } =
            if with_source == 0 { &call.by_hash } else { &call.by_source };
        let (count, words, lengths) = (words.len(), words.as_ptr().cast(), lengths.as_ptr());
        command.set(fencelock_command { count, words, lengths });
        Ok(())
    })
}

/// Frees a call; NULL does nothing. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_script_call_free(call: *mut fencelock_script_call) -> i32 {
    run_export("fencelock_script_call_free", std::ptr::null_mut(), || handle::free::<Call>(call))
}
