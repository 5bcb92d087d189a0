//! Takes the place of `postgres` if the feature `postgres` is off. Its URLs are refused, so there is
//! never a value of this type.

use std::fmt;
use std::sync::Arc;

use super::{Backend, SignalSink};
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::base::url::PostgresUrl;

#[derive(Debug)]
pub(crate) enum Database {}

impl Database {
    pub(crate) fn new(_: PostgresUrl, _: &ClientOptions) -> Result<Self> {
        Err(Error::new(
            ErrorKind::Unsupported,
            "this URL names a PostgreSQL, but fencelock was built without its client",
            "enable the feature `postgres` of the crate fencelock, which `default-features = \
             false` turns off",
        ))
    }
}

impl fmt::Display for Database {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

pub(crate) fn backend(
    database: &Arc<Database>,
    _: &ClientOptions,
    _: SignalSink,
) -> Box<dyn Backend> {
    match **database {}
}
