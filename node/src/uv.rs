//! Bindings to the part of libuv that we use: Node's loop watches a descriptor, and calls us before
//! it sleeps. The Node executable includes libuv, whose interface is unchanged since version 1.19.
#![expect(unsafe_code, reason = "libuv and the raw Node-API are C")]

use std::alloc::{Layout, alloc_zeroed, dealloc, handle_alloc_error};
use std::ffi::{c_int, c_uint, c_void};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::null_mut;
use std::rc::Rc;

use fencelock::Descriptor;
use napi::bindgen_prelude::ToNapiValue;
use napi::{Env, Error, Result, check_status, sys};

use crate::symbols::libuv;

const UV_POLL: c_int = 8;
const UV_PREPARE: c_int = 9;
const UV_READABLE: c_int = 1;

#[repr(C)]
struct UvHandle {
    _private: [u8; 0],
}

libuv! {
    fn uv_version() -> c_uint;
    fn uv_handle_size(kind: c_int) -> usize;
    fn uv_handle_set_data(handle: *mut UvHandle, data: *mut c_void);
    fn uv_handle_get_data(handle: *const UvHandle) -> *mut c_void;
    fn uv_poll_init_socket(
        event_loop: *mut sys::uv_loop_s,
        handle: *mut UvHandle,
        socket: Descriptor,
    ) -> c_int;
    fn uv_poll_start(
        handle: *mut UvHandle,
        events: c_int,
        call: unsafe extern "C" fn(*mut UvHandle, c_int, c_int),
    ) -> c_int;
    fn uv_poll_stop(handle: *mut UvHandle) -> c_int;
    fn uv_prepare_init(event_loop: *mut sys::uv_loop_s, handle: *mut UvHandle) -> c_int;
    fn uv_prepare_start(handle: *mut UvHandle, call: unsafe extern "C" fn(*mut UvHandle)) -> c_int;
    fn uv_ref(handle: *mut UvHandle);
    fn uv_unref(handle: *mut UvHandle);
    fn uv_close(handle: *mut UvHandle, call: unsafe extern "C" fn(*mut UvHandle));
}

/// The callbacks from the event loop to its port, all on the loop's thread.
pub(crate) trait LoopCallbacks {
    /// The descriptor is readable. The port passes the outcomes to JavaScript.
    fn handle_readable(&self, env: Env);
    /// The loop has run all ready callbacks. This is also called right after `handle_readable`.
    fn before_sleep(&self);
    /// The environment ends. The loop makes no more calls.
    fn shut_down(&self);
}

/// A descriptor that the loop of an environment watches, until the environment ends.
#[derive(Debug)]
pub(crate) struct Watch {
    poll: *mut UvHandle,
}

/// The state shared by the two handles and the cleanup hook. It is freed when both handles are
/// closed.
struct WatchState {
    env: sys::napi_env,
    callbacks: Rc<dyn LoopCallbacks>,
    poll: *mut UvHandle,
    prepare: *mut UvHandle,
    open_handles: u8,
    hook: sys::napi_async_cleanup_hook_handle,
}

impl Watch {
    /// Calls `callbacks` when the descriptor is readable. The watch does not keep the loop alive.
    pub(crate) fn start(
        env: Env,
        fd: Descriptor,
        callbacks: Rc<dyn LoopCallbacks>,
    ) -> Result<Self> {
        if !is_available() {
            return Err(Error::from_reason("fencelock needs a Node that offers libuv"));
        }
        let event_loop = env.get_uv_event_loop()?;
        // SAFETY: the loop lives as long as its environment. The handles have the sizes that libuv
        // reports, and both they and their data stay in place until `free_handle`.
        unsafe {
            if uv_version() >> 16 != 1 {
                return Err(Error::from_reason("fencelock needs a Node with libuv 1"));
            }
            let (poll, prepare) = (allocate(UV_POLL), allocate(UV_PREPARE));
            let failed = |code| Error::from_reason(format!("libuv answered {code}"));
            match uv_poll_init_socket(event_loop, poll, fd) {
                0 => {}
                code => return Err(failed(code)),
            }
            // This call can't fail.
            uv_prepare_init(event_loop, prepare);
            let hook = null_mut();
            let state =
                WatchState { env: env.raw(), callbacks, poll, prepare, open_handles: 2, hook };
            let state = Box::into_raw(Box::new(state));
            uv_handle_set_data(poll, state.cast());
            uv_handle_set_data(prepare, state.cast());
            uv_prepare_start(prepare, on_prepare);
            uv_unref(prepare);
            uv_unref(poll);
            match uv_poll_start(poll, UV_READABLE, on_readable) {
                0 => {}
                code => return Err(failed(code)),
            }
            let hook = &raw mut (*state).hook;
            check_status!(sys::napi_add_async_cleanup_hook(
                env.raw(),
                Some(on_end),
                state.cast(),
                hook
            ))?;
            Ok(Self { poll })
        }
    }

    /// Stops watching the descriptor, which may then be closed.
    pub(crate) fn stop(self) {
        // SAFETY: the handle is open until the environment ends.
        unsafe { uv_poll_stop(self.poll) };
    }

    /// Sets whether the descriptor keeps the loop alive.
    pub(crate) fn keep_alive(&self, keep: bool) {
        // SAFETY: the handle is open until the environment ends.
        unsafe { if keep { uv_ref(self.poll) } else { uv_unref(self.poll) } }
    }
}

/// Calls a JavaScript function from the loop, and then runs the microtasks that it has queued.
pub(crate) fn call<T: ToNapiValue>(
    env: Env,
    function: sys::napi_value,
    (first, second): (u32, Option<T>),
) {
    let raw = env.raw();
    // SAFETY: this runs on the loop's thread, in a handle scope that `function` belongs to.
    unsafe {
        let Ok(first) = u32::to_napi_value(raw, first) else { return };
        let Ok(second) = Option::<T>::to_napi_value(raw, second) else { return };
        let arguments = [first, second];
        let (mut receiver, mut result) = (null_mut(), null_mut());
        sys::napi_get_global(raw, &raw mut receiver);
        let status = sys::napi_make_callback(
            raw,
            null_mut(),
            receiver,
            function,
            arguments.len(),
            arguments.as_ptr(),
            &raw mut result,
        );
        if status == sys::Status::napi_pending_exception {
            let mut exception = null_mut();
            sys::napi_get_and_clear_last_exception(raw, &raw mut exception);
            sys::napi_fatal_exception(raw, exception);
        }
    }
}

/// Runs work in a handle scope, which frees the JavaScript values that the work creates.
pub(crate) fn with_handle_scope(env: Env, work: impl FnOnce()) {
    let mut scope = null_mut();
    // SAFETY: opened and closed here, in this order, on the loop's thread.
    unsafe {
        if sys::napi_open_handle_scope(env.raw(), &raw mut scope) != sys::Status::napi_ok {
            return;
        }
        work();
        sys::napi_close_handle_scope(env.raw(), scope);
    }
}

fn layout(kind: c_int) -> Layout {
    // SAFETY: `uv_handle_size` only looks up a constant.
    let size = unsafe { uv_handle_size(kind) };
    Layout::from_size_align(size, align_of::<u128>()).unwrap_or(Layout::new::<[u128; 64]>())
}

fn allocate(kind: c_int) -> *mut UvHandle {
    let layout = layout(kind);
    // SAFETY: no handle has the size 0.
    let memory = unsafe { alloc_zeroed(layout) };
    if memory.is_null() {
        handle_alloc_error(layout);
    }
    memory.cast()
}

/// Runs work whose panic must not enter libuv's frames.
fn catch_panic(work: impl FnOnce()) {
    if catch_unwind(AssertUnwindSafe(work)).is_err() {
        tracing::error!("a bug in fencelock: a pass of the event loop panicked; please report it");
    }
}

unsafe extern "C" fn on_readable(handle: *mut UvHandle, _status: c_int, _events: c_int) {
    // SAFETY: `start` set the handle's data, which is freed only after the handle is closed.
    let state = unsafe { &*uv_handle_get_data(handle).cast::<WatchState>() };
    let callbacks = state.callbacks.clone();
    let env = Env::from_raw(state.env);
    catch_panic(|| with_handle_scope(env, || callbacks.handle_readable(env)));
    catch_panic(|| callbacks.before_sleep());
}

unsafe extern "C" fn on_prepare(handle: *mut UvHandle) {
    // SAFETY: as in `on_readable`.
    let state = unsafe { &*uv_handle_get_data(handle).cast::<WatchState>() };
    catch_panic(|| state.callbacks.before_sleep());
}

/// Closes both libuv handles when the environment ends. libuv finishes a close only in a pass of
/// the loop, so `free_handle` frees the state later.
unsafe extern "C" fn on_end(_hook: sys::napi_async_cleanup_hook_handle, data: *mut c_void) {
    let state = data.cast::<WatchState>();
    // SAFETY: `state` is freed only in `free_handle`, after libuv has closed both handles.
    unsafe {
        let (poll, prepare, callbacks) =
            ((*state).poll, (*state).prepare, (*state).callbacks.clone());
        catch_panic(|| callbacks.shut_down());
        uv_close(poll, on_poll_closed);
        uv_close(prepare, on_prepare_closed);
    }
}

unsafe extern "C" fn on_poll_closed(handle: *mut UvHandle) {
    // SAFETY: libuv has closed the handle, and no longer uses it.
    unsafe { free_handle(handle, UV_POLL) }
}

unsafe extern "C" fn on_prepare_closed(handle: *mut UvHandle) {
    // SAFETY: libuv has closed the handle, and no longer uses it.
    unsafe { free_handle(handle, UV_PREPARE) }
}

unsafe fn free_handle(handle: *mut UvHandle, kind: c_int) {
    // SAFETY: `WatchState` is freed with its second handle, both of which were made by `allocate`.
    unsafe {
        let state = uv_handle_get_data(handle).cast::<WatchState>();
        dealloc(handle.cast(), layout(kind));
        (*state).open_handles -= 1;
        if (*state).open_handles == 0 {
            let state = Box::from_raw(state);
            sys::napi_remove_async_cleanup_hook(state.hook);
        }
    }
}
