//! Parses a server's description of itself.

use std::fmt;

use super::resp::Reply;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::url::Host;

/// What a server says of itself, in reply to HELLO or INFO.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerInfo<'a> {
    /// `standalone`, `sentinel` or `cluster`.
    pub(crate) mode: Option<&'a str>,
    /// `master` or `replica`.
    pub(crate) role: Option<&'a str>,
    /// The server's product, such as `redis`.
    pub(crate) server: Option<&'a str>,
    version: Option<&'a str>,
    /// The version of RESP that the connection speaks from now on.
    pub(crate) protocol: Option<i64>,
}

impl<'a> ServerInfo<'a> {
    pub(crate) fn read(reply: &'a Reply) -> Self {
        let Reply::List(parts) = reply else {
            // The field is `redis_mode:`, or `server_mode:` on Valkey.
            let mode = |line: &'a str| Some(line.split_once("_mode:")?.1);
            let mode = reply.text().and_then(|info| info.lines().find_map(mode));
            return Self { mode, ..Self::default() };
        };
        let field = |name| {
            Some(&parts.as_chunks::<2>().0.iter().find(|pair| pair[0].text() == Some(name))?[1])
        };
        let text = |name| field(name)?.text();
        let protocol =
            if let Some(&Reply::Int(number)) = field("proto") { Some(number) } else { None };
        Self {
            mode: text("mode"),
            role: text("role"),
            server: text("server"),
            version: text("version"),
            protocol,
        }
    }

    /// Whether this reply to `HELLO` is from Redis 6.0, the first version that has the command.
    pub(crate) fn is_redis_6_0(self) -> bool {
        self.server == Some("redis") && self.version.is_some_and(|it| it.starts_with("6.0."))
    }

    /// Whether this reply to `HELLO 3` shows that requests and messages can't share a connection.
    /// Kvrocks may stay with RESP2. miniredis switches, but refuses requests after a subscription.
    pub(crate) fn lacks_resp3(self) -> bool {
        self.protocol == Some(2) || self.server == Some("miniredis")
    }
}

/// The kind of the hosts in a URL that names several.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Sentinel,
    Cluster,
}

impl Kind {
    /// Reads the kind from one host's reply to HELLO or INFO.
    pub(crate) fn read(reply: &Reply, name: &Name<'_>) -> Result<Self> {
        match (ServerInfo::read(reply).mode, reply) {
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

/// Formats one of a URL's hosts for error messages.
pub(crate) struct Name<'a>(pub(crate) &'a Host);

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.0.0, self.0.1)
    }
}
