//! The login methods that `require_auth` allows a server to ask for.

use super::table::unsupported;
use crate::base::error::Result;

/// libpq's names. `none` stands for a server that asks for nothing.
const NAMES: [&str; 7] = ["password", "md5", "scram-sha-256", "gss", "sspi", "oauth", "none"];

/// A set of login methods. The default allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LoginMethods {
    forbidden: Vec<&'static str>,
}

impl LoginMethods {
    /// Reads the allowed methods (`md5,none`), or the forbidden ones (`!password,!md5`).
    pub(super) fn parse(text: &str) -> Result<Self> {
        let is_negated = text.starts_with('!');
        let mut listed = Vec::new();
        for part in text.split(',') {
            let name = if is_negated { part.strip_prefix('!') } else { Some(part) };
            let name = name.filter(|name| NAMES.contains(name) && !listed.contains(name));
            listed.push(name.ok_or_else(|| {
                unsupported(
                    "list password, md5, scram-sha-256 or none, each once, and all with a ! or all \
                     without",
                )
            })?);
        }
        let is_forbidden = |name: &&str| listed.contains(name) == is_negated;
        Ok(Self { forbidden: NAMES.into_iter().filter(is_forbidden).collect() })
    }

    pub(crate) fn allows(&self, method: &str) -> bool {
        !self.forbidden.contains(&method)
    }
}
