//! Builds the calls of the fenced script, which JavaScript sends by the program's Redis client.

use fencelock::{blocking, completion, fenced};
use napi::Either;
use napi::bindgen_prelude::{Buffer, Uint8Array};
use napi_derive::napi;

use crate::error::{Failure, or_failure};
use crate::options::{as_bytes, to_fence};
use crate::port::Port;

/// The keys and the arguments of one call of the script.
#[expect(missing_debug_implementations, reason = "the words may be secret")]
#[napi(object, object_from_js = false)]
pub struct ScriptCallParts {
    /// The script's `KEYS`; at least one.
    pub keys: Vec<Either<String, Buffer>>,
    /// The script's `ARGV`.
    pub args: Vec<Either<String, Buffer>>,
}

/// Returns the hash and the source of the fenced script.
#[napi(catch_unwind)]
pub(crate) fn fenced_script() -> (&'static str, &'static str) {
    (fenced::sha1(), fenced::SOURCE)
}

/// Builds the call that runs `commands` only under this fencing token. `name` includes the prefix.
#[napi(catch_unwind)]
pub(crate) fn fenced_call(
    name: String,
    fence: i64,
    mark: Option<Either<String, Uint8Array>>,
    commands: Vec<Vec<Either<String, Uint8Array>>>,
) -> Either<ScriptCallParts, Failure> {
    let mark = mark.as_ref().map(as_bytes);
    let call = fenced::script_call(&name, to_fence(fence), mark, &as_commands(&commands));
    or_failure(call.map(ScriptCallParts::from))
}

fn as_commands(commands: &[Vec<Either<String, Uint8Array>>]) -> Vec<Vec<&[u8]>> {
    commands.iter().map(|words| words.iter().map(as_bytes).collect()).collect()
}

impl From<fenced::ScriptCall> for ScriptCallParts {
    fn from(call: fenced::ScriptCall) -> Self {
        Self { keys: to_words(call.keys), args: to_words(call.args) }
    }
}

/// Returns the error for the first element of the script's reply. `failure` is the element at the
/// index `-status`.
#[napi(catch_unwind)]
pub(crate) fn fenced_status(name: String, status: i32, failure: String) -> Option<Failure> {
    fenced::check_status(&name, status.into(), &failure).err().map(Failure::from)
}

/// Returns valid UTF-8 as strings, which cost much less than buffers to make and to send.
fn to_words(words: Vec<Vec<u8>>) -> Vec<Either<String, Buffer>> {
    let to_word = |word| match String::from_utf8(word) {
        Ok(text) => Either::A(text),
        Err(error) => Either::B(error.into_bytes().into()),
    };
    words.into_iter().map(to_word).collect()
}

#[napi]
impl Port {
    /// Checks the lease for a fenced call, and returns the name for `fencedCall`.
    #[napi(catch_unwind)]
    pub fn fenced_name(&self, lease: u32, has_mark: bool) -> Either<String, Failure> {
        let name = self.lease(lease, |lease| lease.fenced_name(has_mark));
        or_failure(name.unwrap_or_else(|| Err(completion::released(""))))
    }

    /// Checks a set, and builds the call that runs `commands` only while all of its leases hold.
    #[napi(catch_unwind)]
    pub fn fenced_set_call(
        &self,
        set: u32,
        mark: Option<Either<String, Uint8Array>>,
        commands: Vec<Vec<Either<String, Uint8Array>>>,
    ) -> Either<ScriptCallParts, Failure> {
        let mark = mark.as_ref().map(as_bytes);
        let call = self.set(set, |held| held.set.fenced_call(mark, &as_commands(&commands)));
        or_failure(call.unwrap_or_else(|| Err(completion::released(""))).map(Into::into))
    }

    /// As `fencedStatus`, for a set. If the script has refused a lock (status 0), `failure` is the
    /// element at the index 1 of its reply, which names that lock. The server is then asked whether
    /// that lease is still held.
    #[napi(catch_unwind)]
    pub fn fenced_set_status(&self, set: u32, status: i32, failure: String) -> Option<Failure> {
        let checked = self.set(set, |held| held.set.fenced_status(status.into(), &failure));
        checked.unwrap_or_else(|| Err(completion::released(""))).err().map(Failure::from)
    }

    /// Has the server confirm the lease soon, because the script has refused its fencing token.
    #[napi(catch_unwind)]
    pub fn confirm(&self, lease: u32) {
        self.lease(lease, blocking::Lease::confirm);
    }
}
