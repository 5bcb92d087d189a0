//! A job object: a set of processes and all their descendants.
//!
//! No process may break away. Cygwin and Git's bash start every program outside of a job that
//! allows it.

#![expect(unsafe_code, reason = "the standard library knows no job objects")]

use std::io;
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle, RawHandle};
use std::process::Child;
use std::ptr::{null, null_mut};

use windows_sys::Win32::System::JobObjects::{
    AssignProcessToJobObject, CreateJobObjectW, JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE,
    JOBOBJECT_BASIC_ACCOUNTING_INFORMATION, JOBOBJECT_EXTENDED_LIMIT_INFORMATION,
    JobObjectBasicAccountingInformation, JobObjectExtendedLimitInformation,
    QueryInformationJobObject, SetInformationJobObject, TerminateJobObject,
};
use windows_sys::Win32::System::Threading::GetCurrentProcess;
use windows_sys::core::BOOL;

use crate::run::system::KILLED;

pub(in crate::run) struct Job(OwnedHandle);

/// Converts the `BOOL` result of a Win32 call into an `io::Result`.
pub(in crate::run) fn check(result: BOOL) -> io::Result<()> {
    if result == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

#[expect(clippy::cast_possible_truncation, reason = "the structures are small")]
fn size<T>(_: &T) -> u32 {
    size_of::<T>() as u32
}

impl Job {
    /// Creates a job that contains `child`. Windows kills the job's processes when the job is
    /// dropped, or when this process exits in any way.
    pub(in crate::run) fn of(child: &Child) -> io::Result<Self> {
        let job = Self::new(child.as_raw_handle())?;
        let mut limits = JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
        limits.BasicLimitInformation.LimitFlags = JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE;
        let (class, from) = (JobObjectExtendedLimitInformation, (&raw const limits).cast());
        // SAFETY: `limits` is the structure of this class.
        check(unsafe {
            SetInformationJobObject(job.0.as_raw_handle(), class, from, size(&limits))
        })?;
        Ok(job)
    }

    /// A new job with this process in it.
    pub(in crate::run) fn of_this_process() -> io::Result<Self> {
        // SAFETY: the call has no preconditions.
        Self::new(unsafe { GetCurrentProcess() })
    }

    fn new(process: RawHandle) -> io::Result<Self> {
        // SAFETY: both arguments may be null. No child inherits such a handle.
        let handle = unsafe { CreateJobObjectW(null(), null()) };
        check((!handle.is_null()).into())?;
        // SAFETY: the handle is new, and has no other owner.
        let job = Self(unsafe { OwnedHandle::from_raw_handle(handle) });
        // SAFETY: both handles are open.
        check(unsafe { AssignProcessToJobObject(handle, process) })?;
        Ok(job)
    }

    /// Returns the number of running processes in the job.
    pub(in crate::run) fn processes(&self) -> io::Result<u32> {
        let mut counts = JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        let (class, size) = (JobObjectBasicAccountingInformation, size(&counts));
        let (job, into) = (self.0.as_raw_handle(), (&raw mut counts).cast());
        // SAFETY: `counts` is the structure of this class.
        check(unsafe { QueryInformationJobObject(job, class, into, size, null_mut()) })?;
        Ok(counts.ActiveProcesses)
    }

    /// Starts killing all processes of the job, without waiting for them.
    pub(in crate::run) fn kill(&self) {
        // SAFETY: the handle is open, and has all rights.
        unsafe { TerminateJobObject(self.0.as_raw_handle(), KILLED) };
    }
}
