//! Takes the place of `embedded` if the feature `embedded` is off. `file:` URLs are
//! refused, so there is never a value of these types.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use crate::base::clock::Moment;
use crate::base::error::{Error, ErrorKind, Result};
use crate::base::options::ClientOptions;
use crate::process::interrupt::Interrupt;
use crate::protocol::{Capabilities, Request, Response, SignalSink};

#[derive(Debug)]
pub(crate) enum StoreLocation {}

impl StoreLocation {
    pub(crate) fn new(_: Option<&Path>, _: bool, _: &ClientOptions) -> Result<Self> {
        Err(Error::new(
            ErrorKind::Unsupported,
            "file: URLs need the embedded store, but fencelock was built without it",
            "enable the feature `embedded` of the crate fencelock, which `default-features = \
             false` turns off",
        ))
    }
}

impl fmt::Display for StoreLocation {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

#[derive(Debug)]
pub(crate) struct Store(Arc<StoreLocation>);

impl Store {
    pub(crate) fn new(
        location: &Arc<StoreLocation>,
        _: &ClientOptions,
        _: String,
        _: SignalSink,
    ) -> Self {
        Self(location.clone())
    }

    pub(crate) fn capabilities(&self) -> Capabilities {
        match *self.0 {}
    }

    pub(crate) fn execute(&self, _: &Request, _: Moment, _: Interrupt<'_>) -> Result<Response> {
        match *self.0 {}
    }

    pub(crate) fn request(&self, _: Request, _: Moment) -> std::future::Ready<Result<Response>> {
        match *self.0 {}
    }

    pub(crate) fn close(&self) {
        match *self.0 {}
    }
}
