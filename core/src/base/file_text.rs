//! Turns the bytes of a file into text.

use std::borrow::Cow;

/// The text of a file, without its byte order mark.
pub(crate) struct FileText<'a> {
    pub(crate) text: Cow<'a, str>,
    /// Whether the file has malformed bytes, which the text shows as U+FFFD.
    pub(crate) is_malformed: bool,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which the `>` of PowerShell writes.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn decode(bytes: &[u8]) -> FileText<'_> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    FileText { text, is_malformed }
}

/// Decodes only UTF-8, as `encoding_rs` would add over 100 kB of tables to a WebAssembly module.
#[cfg(target_family = "wasm")]
pub(crate) fn decode(bytes: &[u8]) -> FileText<'_> {
    let text = String::from_utf8_lossy(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes));
    FileText { text, is_malformed: str::from_utf8(bytes).is_err() }
}
