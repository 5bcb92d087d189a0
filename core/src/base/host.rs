//! The address of a server.

/// A name or an address, and a port.
pub(crate) type Host = (String, u16);
