//! The engine's measurements for C. The program polls for them, so no thread is started.

use std::ffi::{c_char, c_void};

use fencelock::measurements::{self, Instrument, Kind, Series};

use crate::boundary::run_export;
use crate::codes::{
    FENCELOCK_INSTRUMENT_COUNTER, FENCELOCK_INSTRUMENT_HISTOGRAM, FENCELOCK_INSTRUMENT_LEVEL,
};
use crate::error::{Failure, fencelock_error};
use crate::fields::{Texts, address, fencelock_field};

/// A metric that fencelock records. Its texts end in NUL. Later versions may add members at the
/// end.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_instrument {
    /// One of `FENCELOCK_INSTRUMENT_…`.
    pub kind: i32,
    /// The name, by OpenTelemetry's conventions, such as `fencelock.wait.duration`.
    pub name: *const c_char,
    /// `s` for seconds, `1` for a ratio, or the counted thing in braces.
    pub unit: *const c_char,
    /// A human-readable description, one sentence long.
    pub description: *const c_char,
    /// The upper bounds of the buckets that suit a histogram, in its unit.
    pub buckets: *const f64,
    /// The number of `buckets`; 0 for other kinds, whose `buckets` is NULL.
    pub bucket_count: usize,
}

/// The measurements of one instrument with one set of attributes. Later versions may add members at
/// the end.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_series {
    /// The instrument that the series belongs to.
    pub instrument: *const fencelock_instrument,
    /// The attributes, such as `fencelock.group`. All series of an instrument have the same names.
    pub attributes: *const fencelock_field,
    /// The number of `attributes`.
    pub attribute_count: usize,
    /// The values, in the instrument's unit. Their meaning depends on the instrument's kind.
    pub values: *const f64,
    /// The number of `values`, at least 1.
    pub value_count: usize,
}

/// Called for each instrument, which is valid only during the call.
pub type fencelock_instrument_callback =
    Option<unsafe extern "C" fn(userdata: *mut c_void, instrument: *const fencelock_instrument)>;

/// Called for each series, which is valid only during the call.
pub type fencelock_series_callback =
    Option<unsafe extern "C" fn(userdata: *mut c_void, series: *const fencelock_series)>;

/// Starts (non-zero) or stops (0, the default) recording measurements for all clients of this
/// process. Starting drops measurements that were not taken. Memory is bounded, even if the program
/// never takes any. A forked child keeps recording, without its parent's measurements. Any thread.
///
/// Errors: only `FENCELOCK_INTERNAL`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_measure(on: i32, error: *mut *mut fencelock_error) -> i32 {
    run_export("fencelock_measure", error, || {
        measurements::keep(on != 0);
        Ok(())
    })
}

/// Takes the measurements since the last take, and the current value of every level. Call it about
/// once a second, from one place in the program: each measurement is returned once. The callback
/// runs for each series on the calling thread, before this call returns. It may call any function
/// of fencelock. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if `callback` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_take_measurements(
    callback: fencelock_series_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_take_measurements", error, || {
        let callback = callback.ok_or_else(no_callback)?;
        for series in measurements::take() {
            // SAFETY: the program passed this callback with this `userdata` for use during this
            // call.
            lend_series(&series, |series| unsafe { callback(userdata, series) });
        }
        Ok(())
    })
}

/// Lists every instrument that fencelock has. The callback runs for each instrument on the calling
/// thread, before this call returns. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if `callback` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_list_instruments(
    callback: fencelock_instrument_callback,
    userdata: *mut c_void,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_list_instruments", error, || {
        let callback = callback.ok_or_else(no_callback)?;
        for &instrument in Instrument::ALL {
            // SAFETY: the program passed this callback with this `userdata` for use during this
            // call.
            lend_instrument(instrument, |instrument| unsafe { callback(userdata, instrument) });
        }
        Ok(())
    })
}

fn no_callback() -> Failure {
    Failure::invalid("callback is NULL: pass the function that gets the results")
}

fn lend_instrument(instrument: Instrument, to: impl FnOnce(&fencelock_instrument)) {
    let mut texts = Texts::default();
    let buckets: Vec<_> = instrument.buckets().collect();
    to(&fencelock_instrument {
        kind: match instrument.kind() {
            Kind::Counter => FENCELOCK_INSTRUMENT_COUNTER,
            Kind::Level => FENCELOCK_INSTRUMENT_LEVEL,
            Kind::Histogram => FENCELOCK_INSTRUMENT_HISTOGRAM,
        },
        name: texts.lend(instrument.name()),
        unit: texts.lend(instrument.unit()),
        description: texts.lend(instrument.description()),
        buckets: address(&buckets),
        bucket_count: buckets.len(),
    });
}

fn lend_series(series: &Series, to: impl FnOnce(&fencelock_series)) {
    let mut texts = Texts::default();
    let attributes: Vec<_> =
        series.attributes().map(|(name, text)| texts.field(name, text)).collect();
    let values: Vec<_> = series.values().collect();
    lend_instrument(series.instrument(), |instrument| {
        to(&fencelock_series {
            instrument,
            attributes: attributes.as_ptr(),
            attribute_count: attributes.len(),
            values: values.as_ptr(),
            value_count: values.len(),
        });
    });
}
