//! Builds the calls of `lua/fenced.lua`, which the program's own Redis client sends.

use once_cell::race::OnceBox;
use rustc_hash::FxHashSet;

use super::command::Command;
use super::command_keys::{is_refused, keys_of};
use super::protocol::add_keys;
use crate::base::error::ErrorKind;
use crate::base::error::{Error, LossReason, Result};
use crate::base::options::check_name;

/// The most words of one command. Lua can pass about 8,000 values to a function.
const MAX_WORDS: usize = 7000;

/// The script's source, for `EVAL`.
pub const SOURCE: &str = include_str!("lua/fenced.lua");

/// The script's hash, for `EVALSHA`.
pub fn sha1() -> &'static str {
    static SHA1: OnceBox<String> = OnceBox::new();
    SHA1.get_or_init(|| Box::new(sha1_smol::Sha1::from(SOURCE).digest().to_string()))
}

/// The keys and the arguments of one call of the script.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScriptCall {
    /// The script's `KEYS`; at least one.
    pub keys: Vec<Vec<u8>>,
    /// The script's `ARGV`.
    pub args: Vec<Vec<u8>>,
}

/// Builds the call that runs `commands` only under this fencing token. `name` is the lock's name
/// with the client's prefix. Each command is a list of words, beginning with its name.
///
/// # Errors
///
/// `InvalidArgument` for an invalid name, fence or mark, and for a command that is empty, has more
/// than 7,000 words, or can't run in a script.
pub fn script_call(
    name: &str,
    fence: u64,
    mark: Option<&[u8]>,
    commands: &[Vec<&[u8]>],
) -> Result<ScriptCall> {
    check_name("", name)?;
    check_fence(fence).map_err(|error| error.at(name))?;
    let keys = match mark {
        Some([]) => {
            let advice = "name a key beside the data, or leave the mark out";
            return Err(Error::invalid("the mark is empty", advice).at(name));
        }
        Some(mark) => vec![mark.to_vec()],
        None => lock_keys(name),
    };
    let args = vec![if mark.is_some() { b"mark" } else { b"held" }.to_vec(), number(fence)];
    ScriptCall { keys, args }.with(commands).map_err(|error| error.at(name))
}

impl ScriptCall {
    /// Adds the program's commands, and their keys.
    pub(super) fn with(mut self, commands: &[Vec<&[u8]>]) -> Result<Self> {
        let mut declared = FxHashSet::default();
        for (index, words) in commands.iter().enumerate() {
            let found = check_command(index + 1, words)?.into_iter();
            self.keys.extend(found.filter(|key| declared.insert(*key)).map(<[u8]>::to_vec));
            self.args.push(number(words.len() as u64));
            self.args.extend(words.iter().map(|word| word.to_vec()));
        }
        Ok(self)
    }
}

/// The four keys that the script reads to check a lock. `name` includes the client's prefix.
pub(super) fn lock_keys(name: &str) -> Vec<Vec<u8>> {
    let mut keys = Command::with_capacity("", 4 * name.len() + 96);
    add_keys(&mut keys, name, "fhi");
    keys.args().skip(1).map(<[u8]>::to_vec).collect()
}

fn number(number: u64) -> Vec<u8> {
    itoa::Buffer::new().format(number).as_bytes().to_vec()
}

/// Rejects a number that no lease can have as its fencing token.
pub(crate) fn check_fence(fence: u64) -> Result<()> {
    if (1..1 << 53).contains(&fence) {
        return Ok(());
    }
    Err(Error::invalid(format!("the fence is {fence}"), "pass the fencing token of a lease"))
}

/// Returns the keys of a command that the script can run. `number` counts from 1.
fn check_command<'a>(number: usize, words: &[&'a [u8]]) -> Result<Vec<&'a [u8]>> {
    let (what, advice) = match words {
        [] => ("is empty".to_owned(), "give each command as a list of words, such as SET, k, v"),
        [name, ..] if name.contains(&b' ') => {
            ("has a space in its name".to_owned(), "give each word separately, such as SET, k, v")
        }
        [name, ..] if is_refused(name) => (
            format!("is {}, which a fenced script can't run", String::from_utf8_lossy(name)),
            "give only commands that read or write data, and don't block",
        ),
        _ if words.len() > MAX_WORDS => {
            (format!("has {} words", words.len()), "split it into commands of 7,000 words at most")
        }
        [name, args @ ..] => return Ok(keys_of(name, args)),
    };
    Err(Error::invalid(format!("command {number} {what}"), advice))
}

/// Interprets the first element of the script's reply. The others are the commands' replies.
/// `failure` is the element at the index `-status`, if the status is negative.
///
/// # Errors
///
/// `Lost` if the script has refused the fence, and no command has run. `Backend` if a command has
/// failed; the others have run.
pub fn check_status(name: &str, status: i64, failure: &str) -> Result<()> {
    let advice = "stop the work: the lease has ended, or the Redis client uses another server or \
                  database than the lock, and needs a mark";
    read_status(status, failure, advice).map_err(|error| error.at(name))
}

/// As [`check_status`], for a call that has checked a set. `refused` is the lock whose token the script
/// has refused, if that is known.
pub(crate) fn check_set_status(refused: Option<&str>, status: i64, failure: &str) -> Result<()> {
    let advice = "stop the work: the lease has ended, or the Redis client's server or database does \
                  not have all locks of the set";
    read_status(status, failure, advice).map_err(|error| match refused {
        Some(name) => error.at(name),
        None => error,
    })
}

fn read_status(status: i64, failure: &str, advice_for_refusal: &'static str) -> Result<()> {
    match status {
        1.. => Ok(()),
        0 => Err(Error::lost(LossReason::Refused)
            .with_message("Redis has refused the fencing token, and has run no command".to_owned())
            .advise(advice_for_refusal)),
        _ => Err(Error::new(
            ErrorKind::Backend,
            format!("command {} has failed: {failure}", status.unsigned_abs()),
            "correct that command; the others have run",
        )),
    }
}
