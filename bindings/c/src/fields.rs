//! Name-value pairs for C: the fields of a log record, and the attributes of a series.

use std::ffi::c_char;

/// A field of a log record, or an attribute of a series.
#[repr(C)]
#[derive(Debug)]
pub struct fencelock_field {
    /// The field's name, such as `lock` or `fencelock.group`. It ends in NUL.
    pub name: *const c_char,
    /// The value as text. It ends in NUL, and also contains one if the lock's name or group does.
    pub text: *const c_char,
    /// The length of `text` in bytes, without the last NUL.
    pub text_len: usize,
    /// The value of a field that is a number: `fence`, and times such as `held_ms`. Otherwise -1.
    pub number: i64,
}

/// Returns a slice's address, or NULL if it is empty: Go rejects Rust's dangling pointer as
/// corrupt.
pub(crate) fn address<T>(list: &[T]) -> *const T {
    list.first().map_or(std::ptr::null(), |_| list.as_ptr())
}

/// Owns the texts that are lent to C. Their addresses last until this is dropped.
#[derive(Default)]
pub(crate) struct Texts(Vec<Vec<u8>>);

impl Texts {
    /// Stores a NUL-terminated copy of the text, and returns its address.
    pub(crate) fn lend(&mut self, text: &str) -> *const c_char {
        let copy = [text.as_bytes(), &[0]].concat();
        let address = copy.as_ptr().cast();
        self.0.push(copy);
        address
    }

    pub(crate) fn field(&mut self, name: &str, text: &str) -> fencelock_field {
        // Decide by the field's name and not its value, as a lock may be called "7".
        let is_number = name == "fence" || name.ends_with("_ms");
        let number = text.parse().ok().filter(|_| is_number).unwrap_or(-1);
        fencelock_field {
            name: self.lend(name),
            text: self.lend(text),
            text_len: text.len(),
            number,
        }
    }
}
