//! Turns the bytes of a file into text.

use std::borrow::Cow;

/// The text of a file, without its byte order mark.
pub(crate) struct FileText<'a> {
    pub(crate) text: Cow<'a, str>,
    /// Whether the file has malformed bytes, which the text shows as U+FFFD.
    pub(crate) is_malformed: bool,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which the `>` of PowerShell writes.
pub(crate) fn decode(bytes: &[u8]) -> FileText<'_> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    FileText { text, is_malformed }
}
