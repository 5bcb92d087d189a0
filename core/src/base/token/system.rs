//! Draws tokens and client ids from the operating system.

use super::{Token, client_id_from};
use crate::base::error::{Error, ErrorKind, Result};

impl Token {
    /// Generates a unique token.
    ///
    /// The bits come from the operating system each time: a generator in this process would repeat
    /// itself in a forked child.
    pub(crate) fn generate() -> Result<Self> {
        random_bits().map(Self::from_bits)
    }
}

/// A new id that names a client to the server. `fl:c:<id>` is the client's channel.
pub(crate) fn client_id() -> Result<String> {
    random_bits().map(client_id_from)
}

pub(crate) fn random_bits() -> Result<u128> {
    let mut bits = [0; 16];
    getrandom::fill(&mut bits).map_err(|error| {
        Error::new(
            ErrorKind::Internal,
            format!("the operating system returned no random bits: {error}"),
            "check that getrandom(2) is allowed",
        )
    })?;
    Ok(u128::from_le_bytes(bits))
}
