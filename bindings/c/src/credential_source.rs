//! Requests for credentials that the program fetches itself, where a callback on another thread is
//! not possible.

use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use fencelock::ClientOptions;
use fencelock_bridge::{Completions, PerProcess};

use crate::boundary::{Out, run_export};
use crate::client_options::{fencelock_client_options, update_client_options};
use crate::credentials::{Answer, Request, fencelock_credentials};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};
use crate::queue::{descriptor_of, new_completions};

/// How long a thread waits for an answer, so that requests that nobody reads leave no threads.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// A queue of requests for credentials, for a program that can't be called on another thread.
#[derive(Debug)]
pub struct fencelock_credential_source {
    _opaque: [u8; 0],
}

type Waiters = Completions<mpsc::Sender<Answer>>;

#[derive(Default)]
struct Source {
    waiters: PerProcess<Waiters>,
    is_freed: AtomicBool,
}

impl Source {
    fn waiters(&self) -> Result<Arc<Waiters>, Failure> {
        if self.is_freed.load(Ordering::Acquire) {
            return Err(Failure::invalid("the source of credentials was freed"));
        }
        self.waiters.get_or_try(new_completions)
    }

    /// Queues a request, and blocks until the program has answered it.
    fn request(&self) -> Answer {
        let (sender, receiver) = mpsc::channel();
        self.waiters().map_err(|failure| failure.message)?.sender().send(sender);
        let unanswered = "the program did not answer the request";
        receiver.recv_timeout(ANSWER_TIMEOUT).unwrap_or_else(|_| Err(unanswered.to_owned()))
    }
}

impl Kind for Arc<Source> {
    type Opaque = fencelock_credential_source;
    const NUMBER: u64 = 12;
    const NAME: &'static str = "fencelock_credential_source";

    fn registry() -> &'static Registry<Self> {
        static SOURCES: Registry<Arc<Source>> = Registry::new();
        &SOURCES
    }

    fn retire(&self) {
        self.is_freed.store(true, Ordering::Release);
        drop(self.waiters.take());
    }
}

/// Makes clients with these options get their credentials from a source.
pub(crate) fn use_source(
    options: ClientOptions,
    source: *mut fencelock_credential_source,
) -> Result<ClientOptions, Failure> {
    let source = Arc::clone(&*handle::find::<Arc<Source>>(source)?);
    Ok(options.credentials(move || source.request()))
}

/// Makes a source of credentials; free it with `fencelock_credential_source_free`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if `source` is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credential_source_new(
    source: *mut *mut fencelock_credential_source,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_credential_source_new", error, || {
        let source = Out::new(source, "source")?;
        source.set(handle::hand_out(Arc::new(Source::default()))?);
        Ok(())
    })
}

/// As `fencelock_client_options_set_credentials`, but clients put their requests into `source`. A
/// call that needs a connection waits for the answer, so make it on another thread than the one that
/// answers, or begin it in the background. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_credential_source(
    options: *mut fencelock_client_options,
    source: *mut fencelock_credential_source,
    error: *mut *mut fencelock_error,
) -> i32 {
    let export = "fencelock_client_options_set_credential_source";
    update_client_options(export, options, error, |options| use_source(options, source))
}

/// Gets a descriptor that is readable when `fencelock_credential_source_next` has a request. The
/// source owns it. Otherwise as `fencelock_client_fd`. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`; `FENCELOCK_INTERNAL` if there are no more descriptors.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credential_source_fd(
    source: *mut fencelock_credential_source,
    fd: *mut c_int,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_credential_source_fd", error, || {
        let fd = Out::new(fd, "fd")?;
        fd.set(descriptor_of(&*handle::find::<Arc<Source>>(source)?.waiters()?));
        Ok(())
    })
}

/// Takes the next request, without blocking: NULL in `*request` if there is none. Answer it at any
/// time, with `fencelock_credentials_set` or `fencelock_credentials_fail`. Any thread.
///
/// Errors: as `fencelock_credential_source_fd`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credential_source_next(
    source: *mut fencelock_credential_source,
    request: *mut *mut fencelock_credentials,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_credential_source_next", error, || {
        let request = Out::new(request, "request")?;
        // One answer serves all that wait at this moment.
        let waiters = handle::find::<Arc<Source>>(source)?.waiters()?.fetch();
        request.set(if waiters.is_empty() {
            std::ptr::null_mut()
        } else {
            handle::hand_out(Request(waiters))?
        });
        Ok(())
    })
}

/// Frees a source and closes its descriptor; NULL does nothing. Clients that use it keep the last
/// credentials that they got. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT` if it was freed before.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credential_source_free(
    source: *mut fencelock_credential_source,
) -> i32 {
    run_export("fencelock_credential_source_free", std::ptr::null_mut(), || {
        handle::free::<Arc<Source>>(source)
    })
}
