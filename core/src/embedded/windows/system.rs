//! The Windows system calls that the store needs: the user, other processes, and access lists.

#![expect(unsafe_code, reason = "tokens, processes and access lists have no safe interface")]

use std::ffi::{OsStr, OsString, c_void};
use std::os::windows::ffi::{OsStrExt, OsStringExt};
use std::os::windows::io::{AsRawHandle, HandleOrNull, OwnedHandle};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{io, ptr};

use tokio::sync::Notify;
use windows_sys::Win32::Foundation::{FILETIME, INVALID_HANDLE_VALUE, LocalFree, WAIT_OBJECT_0};
use windows_sys::Win32::Security::Authorization::{
    ConvertSidToStringSidW, ConvertStringSecurityDescriptorToSecurityDescriptorW, SDDL_REVISION_1,
};
use windows_sys::Win32::Security::{
    DACL_SECURITY_INFORMATION, GetTokenInformation, SECURITY_ATTRIBUTES, SetFileSecurityW,
    TOKEN_QUERY, TOKEN_USER, TokenUser,
};
use windows_sys::Win32::System::Threading::{
    GetCurrentProcess, GetProcessTimes, INFINITE, OpenProcess, OpenProcessToken,
    PROCESS_QUERY_LIMITED_INFORMATION, PROCESS_SYNCHRONIZE, RegisterWaitForSingleObject,
    UnregisterWaitEx, WT_EXECUTEONLYONCE, WaitForSingleObject,
};
use windows_sys::Win32::UI::Shell::GetUserProfileDirectoryW;

/// The user's default store, below the profile. It is not in `AppData`: programs from Microsoft's
/// store, such as its Python, each get a copy of their own there.
pub(super) const DEFAULT_FILE: &str = r".local\state\fencelock\locks.db";

/// Encodes a string as NUL-terminated UTF-16.
pub(super) fn wide(text: impl AsRef<OsStr>) -> Vec<u16> {
    text.as_ref().encode_wide().chain([0]).collect()
}

/// The result of a call that returns 0 if it has failed.
pub(super) fn check(result: i32) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Sleeps for at least this many ns.
pub(super) fn pause(nanos: u32) {
    std::thread::sleep(Duration::from_nanos(nanos.into()));
}

/// Does nothing: Windows has no forks.
pub(super) fn call_at_forks(_before: extern "C" fn(), _after: extern "C" fn()) -> bool {
    true
}

/// The token that says which user this process runs as.
fn token() -> io::Result<OwnedHandle> {
    let mut token = ptr::null_mut();
    // SAFETY: the call gives us a new handle, which nobody else closes.
    unsafe {
        check(OpenProcessToken(GetCurrentProcess(), TOKEN_QUERY, &raw mut token))?;
        HandleOrNull::from_raw_handle(token).try_into().map_err(io::Error::other)
    }
}

/// The profile directory of this process's user.
pub(super) fn home() -> Option<PathBuf> {
    let (token, mut path, mut room) = (token().ok()?, [0; 1024], 1024);
    // SAFETY: the token is open, and the buffer has room for as many letters as `room` says.
    check(unsafe {
        GetUserProfileDirectoryW(token.as_raw_handle(), path.as_mut_ptr(), &raw mut room)
    })
    .ok()?;
    let home = PathBuf::from(OsString::from_wide(path.split(|letter| *letter == 0).next()?));
    (home.is_absolute() && home.is_dir()).then_some(home)
}

/// The id of this process's user, such as `S-1-5-21-…`.
fn user_id() -> io::Result<String> {
    // 128 bytes are enough: `TOKEN_USER` has 16, and the SID that follows it at most 68.
    let (token, mut entry, mut length) = (token()?, [0_u64; 16], 0);
    let (entry, mut text) = (entry.as_mut_ptr().cast::<TOKEN_USER>(), ptr::null_mut());
    // SAFETY: the buffer is aligned, has 128 bytes, and is read after it was filled in. The text
    // ends with a 0, and is ours to free.
    unsafe {
        let token = token.as_raw_handle();
        check(GetTokenInformation(token, TokenUser, entry.cast(), 128, &raw mut length))?;
        check(ConvertSidToStringSidW((*entry).User.Sid, &raw mut text))?;
        let id = String::from_utf16_lossy(std::slice::from_raw_parts(text, libc::wcslen(text)));
        LocalFree(text.cast());
        Ok(id)
    }
}

/// An access list that admits this process's user, the system and administrators, and nobody else.
/// The files in a directory inherit it.
pub(super) struct Private(SECURITY_ATTRIBUTES);

impl Private {
    pub(super) fn new() -> io::Result<Self> {
        let list = wide(format!("D:P(A;OICI;FA;;;{})(A;OICI;FA;;;SY)(A;OICI;FA;;;BA)", user_id()?));
        let mut attributes = SECURITY_ATTRIBUTES {
            nLength: u32::try_from(size_of::<SECURITY_ATTRIBUTES>()).unwrap_or(0),
            ..SECURITY_ATTRIBUTES::default()
        };
        // SAFETY: the text ends with a 0, and the size is not asked for.
        check(unsafe {
            ConvertStringSecurityDescriptorToSecurityDescriptorW(
                list.as_ptr(),
                SDDL_REVISION_1,
                &raw mut attributes.lpSecurityDescriptor,
                ptr::null_mut(),
            )
        })?;
        Ok(Self(attributes))
    }

    /// The attributes for a call that creates an object. Children don't inherit that object's handle.
    pub(super) fn attributes(&self) -> &SECURITY_ATTRIBUTES {
        &self.0
    }

    /// Replaces the access list of a file.
    pub(super) fn apply_to(&self, path: &Path) -> io::Result<()> {
        let (path, list) = (wide(path), self.0.lpSecurityDescriptor);
        // SAFETY: the path ends with a 0, and the list lives as long as `self`.
        check(unsafe { SetFileSecurityW(path.as_ptr(), DACL_SECURITY_INFORMATION, list) })
    }
}

impl Drop for Private {
    fn drop(&mut self) {
        // SAFETY: Windows has allocated the list for us to free.
        unsafe { LocalFree(self.0.lpSecurityDescriptor) };
    }
}

/// An opened process. Its pid is not used again while this lives.
pub(super) struct OpenedProcess(OwnedHandle);

impl OpenedProcess {
    /// Opens a process; `None` if there is none with this pid, or it is another user's.
    pub(super) fn open(pid: i32) -> Option<Self> {
        let rights = PROCESS_QUERY_LIMITED_INFORMATION | PROCESS_SYNCHRONIZE;
        // SAFETY: the call returns null, or a new handle that nobody else closes.
        let opened =
            unsafe { HandleOrNull::from_raw_handle(OpenProcess(rights, 0, pid.cast_unsigned())) };
        opened.try_into().ok().map(Self)
    }

    /// When the process started, in steps of 100 ns since 1601. Setting the clock does not change it.
    pub(super) fn started(&self) -> Option<u64> {
        let mut times = [FILETIME::default(); 4];
        let [start, end, kernel, user] = times.each_mut();
        // SAFETY: the handle is open, and each time has a place of its own.
        check(unsafe { GetProcessTimes(self.0.as_raw_handle(), start, end, kernel, user) }).ok()?;
        Some(u64::from(start.dwHighDateTime) << 32 | u64::from(start.dwLowDateTime))
    }

    /// Whether the process has ended. It keeps its pid while anybody has it open.
    pub(super) fn has_ended(&self) -> bool {
        // SAFETY: the handle is open.
        unsafe { WaitForSingleObject(self.0.as_raw_handle(), 0) == WAIT_OBJECT_0 }
    }
}

/// A wait for a process's exit, which runs on the Windows thread pool.
pub(super) struct ProcessEnd {
    _process: OpenedProcess,
    registration: usize,
    ended: Arc<Notify>,
}

impl ProcessEnd {
    /// Begins to wait; `None` if the process can't be opened.
    pub(super) fn watch(pid: i32) -> Option<Self> {
        unsafe extern "system" fn notify(ended: *mut c_void, _timed_out: u8) {
            // SAFETY: the pointer is `ProcessEnd::ended`, which is dropped only after this call.
            unsafe { &*ended.cast::<Notify>() }.notify_one();
        }
        let (process, ended) = (OpenedProcess::open(pid)?, Arc::new(Notify::new()));
        let mut registration = ptr::null_mut();
        // SAFETY: the handle and `ended` live until the wait is unregistered.
        check(unsafe {
            RegisterWaitForSingleObject(
                &raw mut registration,
                process.0.as_raw_handle(),
                Some(notify),
                Arc::as_ptr(&ended).cast(),
                INFINITE,
                WT_EXECUTEONLYONCE,
            )
        })
        .ok()?;
        Some(Self { _process: process, registration: registration as usize, ended })
    }

    pub(super) async fn wait(&self) {
        self.ended.notified().await;
    }
}

impl Drop for ProcessEnd {
    fn drop(&mut self) {
        // SAFETY: the wait is registered. With this argument the call waits for a running `notify`.
        unsafe { UnregisterWaitEx(self.registration as *mut c_void, INVALID_HANDLE_VALUE) };
    }
}
