//! A fenced file. Its calls block on the disk, so they run in libuv's thread pool.

use std::panic::{AssertUnwindSafe, catch_unwind};

use napi::bindgen_prelude::{AsyncTask, Buffer, ToNapiValue, TypeName, Uint8Array};
use napi::{Either, Env, Task};
use napi_derive::napi;

use crate::error::{Failure, or_failure};
use crate::options::{as_bytes, to_fence};

/// A file that only the newest holder of a lock can replace.
#[napi]
#[derive(Debug)]
pub struct FencedFile {
    inner: fencelock::FencedFile,
}

#[napi]
impl FencedFile {
    /// Opens the file under this fencing token. `lock` is the lock's name, for errors.
    #[napi(catch_unwind, ts_return_type = "Promise<FencedFile | Failure>")]
    pub fn open(path: String, fence: i64, lock: Option<String>) -> AsyncTask<FileTask<FencedFile>> {
        FileTask::spawn(move || {
            let file = fencelock::FencedFile::open(path.as_ref(), to_fence(fence), lock.as_deref());
            file.map(|inner| Self { inner })
        })
    }

    /// The file's absolute path.
    #[napi(getter, catch_unwind)]
    pub fn path(&self) -> String {
        self.inner.path().to_string_lossy().into_owned()
    }

    /// Reads the file; null if it does not exist.
    #[napi(catch_unwind, ts_return_type = "Promise<Buffer | null | Failure>")]
    pub fn read(&self) -> AsyncTask<FileTask<Option<Buffer>>> {
        let file = self.inner.clone();
        FileTask::spawn(move || Ok(file.read()?.map(Buffer::from)))
    }

    /// Replaces the file with a copy of this content.
    #[napi(catch_unwind, ts_return_type = "Promise<undefined | Failure>")]
    pub fn replace(&self, content: Either<String, Uint8Array>) -> AsyncTask<FileTask<()>> {
        let (file, content) = (self.inner.clone(), as_bytes(&content).to_vec());
        FileTask::spawn(move || file.replace(&content))
    }
}

/// One call on a file, whose promise resolves to the result or to a [`Failure`].
#[expect(missing_debug_implementations, reason = "closures have none")]
pub struct FileTask<T>(Box<dyn Fn() -> fencelock::Result<T> + Send>);

impl<T: ToNapiValue + TypeName + Send + 'static> FileTask<T> {
    fn spawn(call: impl Fn() -> fencelock::Result<T> + Send + 'static) -> AsyncTask<Self> {
        AsyncTask::new(Self(Box::new(call)))
    }
}

impl<T: ToNapiValue + TypeName + Send + 'static> Task for FileTask<T> {
    type Output = fencelock::Result<T>;
    type JsValue = Either<T, Failure>;

    fn compute(&mut self) -> napi::Result<Self::Output> {
        catch_unwind(AssertUnwindSafe(&self.0)).map_err(|_| {
            napi::Error::from_reason(
                "a call on a file panicked; please report this bug in fencelock",
            )
        })
    }

    fn resolve(&mut self, _: Env, output: Self::Output) -> napi::Result<Self::JsValue> {
        Ok(or_failure(output))
    }
}
