//! Builds the calls of the fenced script, which the program's own Redis client sends.

use std::borrow::Cow;

use fencelock::{Error, fenced};
use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::{
    PyBool, PyByteArray, PyBytes, PyFloat, PyInt, PyList, PyMemoryView, PyString, PyTuple,
};

use crate::error::{invalid_argument, to_exception};
use crate::options::text;

/// Returns the script's hash and its source.
#[pyfunction]
pub(crate) fn fenced_script() -> (&'static str, &'static str) {
    (fenced::sha1(), fenced::SOURCE)
}

/// Returns the words that follow the script in `EVALSHA`: the number of keys, keys and arguments.
#[pyfunction]
#[pyo3(signature = (name, fence, mark, commands, /))]
pub(crate) fn fenced_call<'py>(
    name: &Bound<'py, PyString>,
    fence: u64,
    mark: Option<&Bound<'py, PyAny>>,
    commands: &Bound<'py, PyTuple>,
) -> PyResult<Bound<'py, PyTuple>> {
    let name = text(name)?;
    build_call(mark, commands, |mark, commands| fenced::script_call(&name, fence, mark, commands))
}

/// Encodes the mark key and the commands, and lets `build` make the fenced script's call from them.
/// Returns the words that follow the script in `EVALSHA`: the key count, the keys and the
/// arguments.
pub(crate) fn build_call<'py>(
    mark: Option<&Bound<'py, PyAny>>,
    commands: &Bound<'py, PyTuple>,
    build: impl FnOnce(Option<&[u8]>, &[Vec<&[u8]>]) -> Result<fenced::ScriptCall, Error>,
) -> PyResult<Bound<'py, PyTuple>> {
    let py = commands.py();
    let mark = mark.map(encode).transpose()?;
    let given = commands.iter().map(|command| words_of(&command)).collect::<PyResult<Vec<_>>>()?;
    let encoded = given
        .iter()
        .map(|words| words.iter().map(encode).collect())
        .collect::<PyResult<Vec<Vec<_>>>>()?;
    let commands: Vec<Vec<&[u8]>> =
        encoded.iter().map(|words| words.iter().map(AsRef::as_ref).collect()).collect();
    let call = build(mark.as_deref(), &commands).map_err(|error| to_exception(py, &error))?;
    let mut words = Vec::with_capacity(1 + call.keys.len() + call.args.len());
    words.push(PyBytes::new(py, call.keys.len().to_string().as_bytes()));
    words.extend(call.keys.iter().chain(&call.args).map(|word| PyBytes::new(py, word)));
    PyTuple::new(py, words)
}

/// Raises the error that the status in the script's reply stands for, if any.
#[pyfunction]
#[pyo3(signature = (name, status, failure, /))]
pub(crate) fn check_fenced_status(
    py: Python<'_>,
    name: &str,
    status: i64,
    failure: &[u8],
) -> PyResult<()> {
    fenced::check_status(name, status, &String::from_utf8_lossy(failure))
        .map_err(|error| to_exception(py, &error))
}

fn words_of<'py>(command: &Bound<'py, PyAny>) -> PyResult<Vec<Bound<'py, PyAny>>> {
    if let Ok(words) = command.cast::<PyTuple>() {
        return Ok(words.iter().collect());
    }
    if let Ok(words) = command.cast::<PyList>() {
        return Ok(words.iter().collect());
    }
    let message = format!(
        "a command is of type {}; give each as a tuple of words: run((\"SET\", key, value))",
        command.get_type().name()?
    );
    Err(invalid_argument(command.py(), &message))
}

/// Encodes a word as redis-py does by default. Errors never show the word, which may be a secret.
fn encode<'a>(word: &'a Bound<'_, PyAny>) -> PyResult<Cow<'a, [u8]>> {
    let py = word.py();
    if let Ok(word) = word.cast::<PyString>() {
        let advice = "a word has lone surrogates; give it as bytes";
        return Ok(word.to_str().map_err(|_| invalid_argument(py, advice))?.as_bytes().into());
    }
    if let Ok(word) = word.cast::<PyBytes>() {
        return Ok(word.as_bytes().into());
    }
    if word.is_instance_of::<PyByteArray>() || word.is_instance_of::<PyMemoryView>() {
        return Ok(PyByteArray::from(word)?.to_vec().into());
    }
    // The base class prints the number, as an enum or a scalar of NumPy would print its type, too.
    let base = if word.is_instance_of::<PyFloat>() {
        py.get_type::<PyFloat>()
    } else if word.is_instance_of::<PyInt>() && !word.is_instance_of::<PyBool>() {
        py.get_type::<PyInt>()
    } else {
        let kind = word.get_type().name()?;
        let message = format!("a word is of type {kind}; give str, bytes, int or float");
        return Err(invalid_argument(py, &message));
    };
    let digits: String = base.call_method1(intern!(py, "__repr__"), (word,))?.extract()?;
    Ok(digits.into_bytes().into())
}
