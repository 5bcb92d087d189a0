//! Percent coding, for URLs and for the names of `ZooKeeper`'s nodes.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Every byte but the characters that have no meaning in any part of a URL.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Escapes a text for any part of a URL.
pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Escapes a path, but not its slashes.
#[cfg(all(feature = "redis", not(target_family = "wasm")))]
pub(crate) fn encode_path(path: &str) -> String {
    const RESERVED_IN_PATH: &AsciiSet = &RESERVED.remove(b'/');
    utf8_percent_encode(path, RESERVED_IN_PATH).to_string()
}

/// Decodes `%41` and the like. Returns `None` if a `%` is not followed by two hex digits: its writer
/// has forgotten to escape the text, so other parts of it may be misread.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = percent_encoding::percent_decode_str(text).collect();
    // Each escape shortens the text by two bytes, and the crate leaves a stray `%` as it is.
    (bytes.len() + 2 * text.matches('%').count() == text.len()).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stray_percent_sign_is_refused() {
        assert_eq!(decode("a%2fb%25%C3%A4ä+").unwrap(), "a/b%ää+".as_bytes());
        for text in ["%", "a%4", "%4g", "%+1", "%%41", "%41%", "%ä"] {
            assert_eq!(decode(text), None, "{text}");
        }
    }
}
