//! Sends fenced commands by a connection of the crate `redis`.

use std::fmt;

use redis::{Arg, Cmd, ConnectionLike, RedisError, RedisResult, ServerErrorKind, Value};

use super::{Fenced, SOURCE, ScriptCall, sha1};
use crate::base::error::{Error, ErrorKind};
use crate::protocol::unparsable_reply;

/// Why [`Fenced::run`] has failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum RunError {
    /// No command has run. The kind is `Lost` if the lease has ended, or Redis has refused it.
    Lock(Error),
    /// A command has failed, and the others have run.
    Command {
        /// The first failure.
        error: Error,
        /// The replies of all commands, with the text of each failure.
        replies: Vec<Value>,
    },
    /// The Redis client has failed. If the connection broke, the commands may have run.
    Redis(RedisError),
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock(error) | Self::Command { error, .. } => error.fmt(f),
            Self::Redis(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RunError {}

impl From<Error> for RunError {
    fn from(error: Error) -> Self {
        Self::Lock(error)
    }
}

impl Fenced<'_> {
    /// Runs all commands and returns their replies, or runs none.
    ///
    /// ```no_run
    /// # fn example(lease: fencelock::Lease) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut redis = redis::Client::open("redis://localhost")?.get_connection()?;
    /// lease.fenced().run(&mut redis, &[redis::Cmd::set("{invoice-17}:total", 5)])?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// See [`RunError`], and [`script_call`](Self::script_call) for what is checked first.
    pub fn run(
        &self,
        connection: &mut dyn ConnectionLike,
        commands: &[Cmd],
    ) -> Result<Vec<Value>, RunError> {
        let call = self.call_for(commands)?;
        let mut reply = command("EVALSHA", sha1(), &call).query(connection);
        if lacks_script(&reply) {
            reply = command("EVAL", SOURCE, &call).query(connection);
        }
        self.read_reply(reply)
    }

    /// As [`run`](Self::run), for any asynchronous connection. `send` is
    /// `async |command| command.query_async(&mut connection).await`.
    ///
    /// # Errors
    ///
    /// As [`run`](Self::run).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, all commands may still run, or none.
    pub async fn run_async(
        &self,
        commands: &[Cmd],
        mut send: impl AsyncFnMut(Cmd) -> RedisResult<Vec<Value>>,
    ) -> Result<Vec<Value>, RunError> {
        let call = self.call_for(commands)?;
        let mut reply = send(command("EVALSHA", sha1(), &call)).await;
        if lacks_script(&reply) {
            reply = send(command("EVAL", SOURCE, &call)).await;
        }
        self.read_reply(reply)
    }

    fn call_for(&self, commands: &[Cmd]) -> Result<ScriptCall, Error> {
        // The other kind of argument is the cursor of a scan, which begins at 0.
        let word = |arg| if let Arg::Simple(word) = arg { word } else { &b"0"[..] };
        let words = commands.iter().map(|command| command.args_iter().map(word).collect());
        self.script_call(&words.collect::<Vec<_>>())
    }

    fn read_reply(&self, reply: RedisResult<Vec<Value>>) -> Result<Vec<Value>, RunError> {
        let mut replies = reply.map_err(RunError::Redis)?;
        let Some(&Value::Int(status)) = replies.first() else {
            return Err(unparsable_reply("a fenced script").maybe_done().into());
        };
        let failure = match usize::try_from(-status).ok().and_then(|at| replies.get(at.max(1))) {
            Some(Value::BulkString(text)) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        replies.remove(0);
        match self.check_status(status, &failure) {
            Ok(()) => Ok(replies),
            Err(error) if error.kind() == ErrorKind::Lost => Err(RunError::Lock(error)),
            Err(error) => Err(RunError::Command { error, replies }),
        }
    }
}

fn command(name: &str, script: &str, call: &ScriptCall) -> Cmd {
    let mut command = redis::cmd(name);
    command.arg(script).arg(call.keys.len());
    for word in call.keys.iter().chain(&call.args) {
        command.arg(word.as_slice());
    }
    command
}

fn lacks_script(reply: &RedisResult<Vec<Value>>) -> bool {
    let no_script = redis::ErrorKind::Server(ServerErrorKind::NoScript);
    reply.as_ref().is_err_and(|error| error.kind() == no_script)
}
