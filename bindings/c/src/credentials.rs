//! Credentials that rotate: requests for them, and the callback that answers such a request.

use std::ffi::{c_char, c_void};
use std::sync::mpsc;

use fencelock::{Credentials, SignalMask, process_is_ending};

use crate::boundary::{run_export, text};
use crate::callbacks::pointer;
use crate::client_options::{fencelock_client_options, update_client_options};
use crate::error::{Failure, fencelock_error};
use crate::handle::{self, Kind, Registry};

/// A client's request for a user and a password. `fencelock_credentials_set` or
/// `fencelock_credentials_fail` answers it, and frees it.
#[derive(Debug)]
pub struct fencelock_credentials {
    _opaque: [u8; 0],
}

/// Called when a client needs credentials. It has to answer the request before it returns.
pub type fencelock_credentials_callback =
    Option<unsafe extern "C" fn(userdata: *mut c_void, request: *mut fencelock_credentials)>;

/// Called when fencelock no longer needs `userdata`.
pub type fencelock_destroy_callback = Option<unsafe extern "C" fn(userdata: *mut c_void)>;

/// Credentials, or the reason why there are none.
pub(crate) type Answer = Result<Credentials, String>;

/// The value behind a `fencelock_credentials` handle: the threads that wait for its answer.
pub(crate) struct Request(pub(crate) Vec<mpsc::Sender<Answer>>);

impl Kind for Request {
    type Opaque = fencelock_credentials;
    const NUMBER: u64 = 11;
    const NAME: &'static str = "fencelock_credentials";

    fn registry() -> &'static Registry<Self> {
        static REQUESTS: Registry<Request> = Registry::new();
        &REQUESTS
    }
}

fn answer(request: *mut fencelock_credentials, answer: &Answer) -> Result<(), Failure> {
    let found = handle::find::<Request>(request)?;
    // Freed first, so that only one of two racing answers counts.
    handle::free::<Request>(request)?;
    for waiter in &found.0 {
        // The send fails if that thread no longer waits.
        drop(waiter.send(answer.clone()));
    }
    Ok(())
}

/// The program's callback with its `userdata`, which is destroyed when this is dropped.
struct Provider {
    function: unsafe extern "C" fn(*mut c_void, *mut fencelock_credentials),
    userdata: usize,
    destroy: fencelock_destroy_callback,
    /// The mask of the thread that has registered `destroy`.
    mask: SignalMask,
}

impl Provider {
    fn call(&self) -> Answer {
        // During exit, the program's `userdata` may already be destroyed.
        if process_is_ending() {
            return Err("the process is ending".to_owned());
        }
        let (sender, receiver) = mpsc::channel();
        let request = handle::hand_out(Request(vec![sender])).map_err(|failure| failure.message)?;
        // SAFETY: the program registered this function with this `userdata`, which is destroyed
        // only when `self` is dropped.
        unsafe { (self.function)(pointer(self.userdata), request) };
        // This fails if an answer has freed the request.
        drop(handle::free::<Request>(request));
        let unanswered = "it returned without a call of fencelock_credentials_set";
        receiver.try_recv().unwrap_or_else(|_| Err(unanswered.to_owned()))
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        let Some(destroy) = self.destroy.filter(|_| !process_is_ending()) else { return };
        let userdata = self.userdata;
        let mask = self.mask;
        // SAFETY: the program registered this function with this `userdata`, which no call uses any
        // more.
        let run = move || mask.run_without_sigpipe(|| unsafe { destroy(pointer(userdata)) });
        // The last owner may be the engine, which must not wait for the program's code. If no
        // thread can be started, `userdata` leaks.
        drop(fencelock::spawn_thread("fencelock-free", run));
    }
}

/// Sets a function that gives the user and the password for Redis or PostgreSQL, in place of the
/// URL's. Use it for passwords that rotate, and for access tokens. It is called before new
/// connections are opened, each time on a thread of its own, and may block. Calls may overlap. If it
/// fails, or takes more than 500 ms, its last result is used. A call may still run after its client
/// was freed.
///
/// `destroy` may be NULL. Otherwise it is called once with `userdata`, on a thread of its own, when
/// neither options nor a client nor a running call need it. It is not called if this function fails,
/// or while the process ends. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`. With other backends, `fencelock_connect` fails with
/// `FENCELOCK_UNSUPPORTED`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_client_options_set_credentials(
    options: *mut fencelock_client_options,
    callback: fencelock_credentials_callback,
    userdata: *mut c_void,
    destroy: fencelock_destroy_callback,
    error: *mut *mut fencelock_error,
) -> i32 {
    update_client_options("fencelock_client_options_set_credentials", options, error, |options| {
        let function = callback.ok_or_else(|| Failure::invalid("callback is NULL"))?;
        let userdata = userdata.expose_provenance();
        let provider = Provider { function, userdata, destroy, mask: SignalMask::current() };
        Ok(options.credentials(move || provider.call()))
    })
}

/// Answers a request with a user and a password, which are copied. An empty user stands for the
/// URL's. On success, the request is freed. Does not block. Any thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credentials_set(
    request: *mut fencelock_credentials,
    user: *const c_char,
    user_len: usize,
    password: *const c_char,
    password_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_credentials_set", error, || {
        let user = text(user, user_len, "user")?;
        answer(request, &Ok(Credentials::new(user, text(password, password_len, "password")?)))
    })
}

/// Answers a request with the reason why there are no credentials. The reason appears in errors and
/// in the log, so it must contain no password. On success, the request is freed. Does not block. Any
/// thread.
///
/// Errors: `FENCELOCK_INVALID_ARGUMENT`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fencelock_credentials_fail(
    request: *mut fencelock_credentials,
    reason: *const c_char,
    reason_len: usize,
    error: *mut *mut fencelock_error,
) -> i32 {
    run_export("fencelock_credentials_fail", error, || {
        answer(request, &Err(text(reason, reason_len, "reason")?.to_owned()))
    })
}
