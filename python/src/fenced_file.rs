//! A file that only the newest holder can replace.

use std::path::PathBuf;

use fencelock::Error;
use fencelock_bridge::Outcome;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::calls::run_detached;
use crate::port::{Custom, Port};

#[pyclass(frozen, module = "fencelock._native")]
#[derive(Debug)]
pub(crate) struct FencedFile(pub(crate) fencelock::FencedFile);

#[pymethods]
impl FencedFile {
    /// Opens the file. `lock` is the lock's name, for errors.
    #[new]
    #[pyo3(signature = (path, fence, lock, /))]
    fn new(py: Python<'_>, path: PathBuf, fence: u64, lock: Option<String>) -> PyResult<Self> {
        run_detached(py, move || fencelock::FencedFile::open(&path, fence, lock.as_deref()))
            .map(Self)
    }

    /// Returns the content; `None` if the file is missing.
    fn read<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyBytes>>> {
        Ok(run_detached(py, || self.0.read())?.map(|content| PyBytes::new(py, &content)))
    }

    #[pyo3(signature = (content, /))]
    fn replace(&self, py: Python<'_>, content: &[u8]) -> PyResult<()> {
        run_detached(py, || self.0.replace(content))
    }

    /// Starts opening a file, and sends it to `port`.
    #[staticmethod]
    #[pyo3(signature = (port, number, path, fence, lock, /))]
    fn begin_open(
        port: &Port,
        number: u64,
        path: PathBuf,
        fence: u64,
        lock: Option<String>,
    ) -> PyResult<()> {
        begin_on_thread(port, number, move || {
            let file = fencelock::FencedFile::open(&path, fence, lock.as_deref())?;
            Ok(Outcome::Custom(Custom::File(file)))
        })
    }

    /// Starts `read`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, /))]
    fn begin_read(&self, port: &Port, number: u64) -> PyResult<()> {
        let file = self.0.clone();
        begin_on_thread(port, number, move || {
            Ok(file.read()?.map(Custom::Content).map_or(Outcome::Done, Outcome::Custom))
        })
    }

    /// Starts `replace`, and sends its outcome to `port`.
    #[pyo3(signature = (port, number, content, /))]
    fn begin_replace(&self, port: &Port, number: u64, content: &[u8]) -> PyResult<()> {
        let (file, content) = (self.0.clone(), content.to_vec());
        begin_on_thread(port, number, move || file.replace(&content).map(|()| Outcome::Done))
    }
}

/// Waits for the disk on a new thread, which serves asyncio, trio and greenlets alike.
fn begin_on_thread(
    port: &Port,
    number: u64,
    work: impl FnOnce() -> Result<Outcome<Custom>, Error> + Send + 'static,
) -> PyResult<()> {
    let outcomes = port.outcomes.clone();
    fencelock::spawn_thread("fencelock-file", move || outcomes.send((number, work())))?;
    Ok(())
}
