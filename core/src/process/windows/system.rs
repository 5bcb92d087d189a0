//! The Windows system calls that the engine needs: names, and exit handlers.

#![expect(unsafe_code, reason = "modules, names and atexit have no safe interface")]

use std::ffi::{CStr, c_int};
use std::ptr;

use windows_sys::Win32::System::LibraryLoader::{
    GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS, GET_MODULE_HANDLE_EX_FLAG_PIN, GetModuleHandleA,
    GetModuleHandleExW, GetProcAddress,
};

/// The shared C runtimes, each with its function that adds a handler for the program's `exit`.
const RUNTIMES: [(&CStr, &CStr); 3] = [
    (c"ucrtbase.dll", c"_crt_atexit"),
    (c"ucrtbased.dll", c"_crt_atexit"),
    (c"msvcrt.dll", c"atexit"),
];

/// Keeps `FreeLibrary` from unloading the library that this is part of, as its threads run.
pub(super) fn stay_loaded() {
    static ADDRESS_IN_LIBRARY: u16 = 0;
    let flags = GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS | GET_MODULE_HANDLE_EX_FLAG_PIN;
    let mut module = ptr::null_mut();
    // SAFETY: with these flags the second argument is any address in the module, and is not read.
    unsafe { GetModuleHandleExW(flags, &raw const ADDRESS_IN_LIBRARY, &raw mut module) };
}

/// Registers an exit handler, which may be called several times. Returns false on failure.
///
/// The `atexit` of a DLL has a list of its own, which runs when the other threads are dead. So the
/// handler also joins the lists of the shared C runtimes, one of which is usually the program's.
pub(super) fn call_at_exit(handler: extern "C" fn()) -> bool {
    type AtExit = unsafe extern "C" fn(extern "C" fn()) -> c_int;
    stay_loaded();
    for (library, name) in RUNTIMES {
        // SAFETY: the names are C strings. Each function has the type of `atexit`, and the handler
        // lives as long as the process.
        unsafe {
            let module = GetModuleHandleA(library.as_ptr().cast());
            if !module.is_null()
                && let Some(function) = GetProcAddress(module, name.as_ptr().cast())
            {
                std::mem::transmute::<unsafe extern "system" fn() -> isize, AtExit>(function)(
                    handler,
                );
            }
        }
    }
    // SAFETY: the handler lives as long as the process.
    unsafe { libc::atexit(handler) == 0 }
}

/// Always true, as Windows keeps no list of a process's children.
pub(crate) fn thread_may_have_children() -> bool {
    true
}

/// Runs the work: Windows has no `pthread_cancel`.
pub fn without_cancellation<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// Whether process exit has already stopped all other threads. They may have held any
/// mutex, and sockets may not work any more.
pub(super) fn is_last_thread() -> bool {
    // SAFETY: the names are C strings. Each process has ntdll, and the function has this type.
    unsafe {
        let module = GetModuleHandleA(c"ntdll.dll".as_ptr().cast());
        GetProcAddress(module, c"RtlDllShutdownInProgress".as_ptr().cast()).is_some_and(|found| {
            type IsShuttingDown = unsafe extern "system" fn() -> u8;
            std::mem::transmute::<unsafe extern "system" fn() -> isize, IsShuttingDown>(found)()
                != 0
        })
    }
}

/// The name of this machine.
pub(super) fn host_name() -> Option<String> {
    use windows_sys::Win32::System::SystemInformation::{
        ComputerNameDnsHostname, GetComputerNameExW,
    };
    let (mut name, mut length) = ([0; 256], 256);
    // SAFETY: the buffer has room for as many letters as `length` says.
    let status =
        unsafe { GetComputerNameExW(ComputerNameDnsHostname, name.as_mut_ptr(), &raw mut length) };
    (status != 0).then(|| String::from_utf16_lossy(&name[..length as usize]))
}

/// The name of the user that this process runs as.
pub(crate) fn user() -> Option<String> {
    use windows_sys::Win32::System::WindowsProgramming::GetUserNameW;
    let (mut name, mut length) = ([0; 257], 257);
    // SAFETY: the buffer has room for as many letters as `length` says.
    if unsafe { GetUserNameW(name.as_mut_ptr(), &raw mut length) } == 0 {
        return None;
    }
    String::from_utf16(name.split(|letter| *letter == 0).next()?).ok()
}
