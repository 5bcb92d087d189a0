//! The engine's measurements for JavaScript. They belong to the process, so one environment at a
//! time gets them: with several, each level would be counted several times.

use std::sync::{Mutex, MutexGuard, PoisonError};

use fencelock::measurements::{instruments_as_json, keep, series_as_json, take};
use napi_derive::napi;

/// The numbers of this process's meters, the oldest first.
static METERS: Mutex<Vec<u64>> = Mutex::new(Vec::new());

fn meters() -> MutexGuard<'static, Vec<u64>> {
    METERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// An environment's subscription to measurements. The engine records them while one exists.
#[napi]
#[derive(Debug)]
pub struct Meter {
    /// The meter's number; `None` once it is stopped.
    number: Option<u64>,
}

#[napi]
impl Meter {
    /// Creates a meter, and makes the engine record measurements.
    #[napi(factory, catch_unwind)]
    pub fn start() -> Self {
        let mut meters = meters();
        let number = meters.last().map_or(0, |last| last + 1);
        meters.push(number);
        keep(true);
        Self { number: Some(number) }
    }

    /// Returns every instrument, as JSON.
    #[napi(catch_unwind)]
    pub fn instruments() -> String {
        instruments_as_json()
    }

    /// Returns the series since the last take, as JSON. Only the oldest meter gets any.
    #[napi(catch_unwind)]
    pub fn take(&self) -> String {
        let is_oldest = self.number.is_some_and(|number| meters().first() == Some(&number));
        series_as_json(&if is_oldest { take() } else { Vec::new() })
    }

    /// Leaves the measurements to the next meter. Without one, the engine stops measuring.
    #[napi(catch_unwind)]
    pub fn stop(&mut self) {
        if let Some(number) = self.number.take() {
            let mut meters = meters();
            meters.retain(|other| *other != number);
            keep(!meters.is_empty());
        }
    }
}

/// A terminated worker runs no more JavaScript, but Node drops its objects.
impl Drop for Meter {
    fn drop(&mut self) {
        self.stop();
    }
}
