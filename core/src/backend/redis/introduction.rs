//! What a server says of itself.

use std::fmt;

use super::resp::Reply;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::url::Host;

/// What a server says of itself, in answer to HELLO or INFO.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Introduction<'a> {
    /// `standalone`, `sentinel` or `cluster`.
    pub(crate) mode: Option<&'a str>,
    /// `master` or `replica`.
    pub(crate) role: Option<&'a str>,
    /// The server's product, such as `redis`.
    pub(crate) server: Option<&'a str>,
}

impl<'a> Introduction<'a> {
    pub(crate) fn read(said: &'a Reply) -> Self {
        let Reply::List(parts) = said else {
            // `redis_mode:`, and with Valkey `server_mode:`.
            let mode = |line: &'a str| Some(line.split_once("_mode:")?.1);
            let mode = said.text().and_then(|info| info.lines().find_map(mode));
            return Self { mode, ..Self::default() };
        };
        let field =
            |name| parts.chunks_exact(2).find(|pair| pair[0].text() == Some(name))?[1].text();
        Self { mode: field("mode"), role: field("role"), server: field("server") }
    }
}

/// What the hosts can be if a URL names several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Sentinel,
    Cluster,
}

impl Kind {
    /// Reads the kind from what one of the hosts says of itself.
    pub(crate) fn read(said: &Reply, name: &Name<'_>) -> Result<Self> {
        match (Introduction::read(said).mode, said) {
            (Some("sentinel"), _) => Ok(Self::Sentinel),
            (Some("cluster"), _) => Ok(Self::Cluster),
            (_, Reply::Error(error)) => Err(Error::new(
                ErrorKind::Denied,
                format!("{name} refused the login: {error}"),
                "check user and password; Sentinels with a login of their own need sentinel_username \
                 and sentinel_password",
            )),
            _ => Err(Error::new(
                ErrorKind::InvalidArgument,
                format!("the URL names several hosts, but {name} is a single server"),
                "name one server, or the hosts and ports of its Sentinels (usually 26379)",
            )),
        }
    }
}

/// One of a URL's hosts, as errors name it.
pub(crate) struct Name<'a>(pub(crate) &'a Host);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.0, self.0.1)
    }
}
