//! Where a password came from, which the error of a refused login says.

use std::fmt;
use std::path::PathBuf;

use crate::base::error::{Error, ErrorKind};

/// The origin of a password, or of a bearer token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PasswordOrigin {
    Url,
    /// The URL's login for Sentinels.
    SentinelParameter,
    /// The program's client of another library, from which a binding has made the URL.
    RedisClient,
    File(PathBuf),
    Variable(&'static str),
    /// The option `credentials`, which may wrap the provider of a Redis client.
    Function,
}

impl PasswordOrigin {
    /// Adds the origin to an error that denies a login. `secret` is "password" or "token".
    pub(crate) fn add_to(&self, error: Error, secret: &str) -> Error {
        if error.kind() != ErrorKind::Denied {
            return error;
        }
        let what = format!("{} (the {secret} came from {self})", error.what());
        error.with_message(what)
    }
}

impl fmt::Display for PasswordOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url => f.write_str("the URL"),
            Self::SentinelParameter => f.write_str("the URL's sentinel_password"),
            Self::RedisClient => f.write_str("the Redis client's URL or settings"),
            Self::File(path) => {
                write!(f, "the file {}; check it for stray spaces or quotes", path.display())
            }
            Self::Variable(name) => write!(f, "the environment variable {name}"),
            Self::Function => f.write_str("the credentials function or provider"),
        }
    }
}
