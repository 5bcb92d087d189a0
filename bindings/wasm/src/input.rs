//! Decodes the host's arguments in the buffer: `f64` numbers, followed by strings whose lengths are
//! among those numbers.

use std::time::Duration;

/// The numbers and strings of one call.
pub(crate) struct Input<'a> {
    numbers: Vec<f64>,
    texts: &'a [u8],
}

impl<'a> Input<'a> {
    /// Splits `bytes` into `count` numbers and the strings after them.
    pub(crate) fn new(bytes: &'a [u8], count: usize) -> Self {
        let (numbers, texts) = bytes.split_at_checked(count * 8).unwrap_or((&[], &[]));
        let (numbers, _) = numbers.as_chunks();
        Self { numbers: numbers.iter().map(|bytes| f64::from_le_bytes(*bytes)).collect(), texts }
    }

    /// Returns the number at this index; `None` if the host passed NaN for "not set".
    pub(crate) fn number(&self, at: usize) -> Option<f64> {
        self.numbers.get(at).copied().filter(|number| !number.is_nan())
    }

    pub(crate) fn flag(&self, at: usize) -> Option<bool> {
        self.number(at).map(|number| number != 0.0)
    }

    /// Returns a count. A value that is not a valid `u32` becomes the maximum, which is rejected
    /// later.
    pub(crate) fn count(&self, at: usize) -> Option<u32> {
        let exact =
            |number: f64| (0.0..=f64::from(u32::MAX)).contains(&number) && number.fract() == 0.0;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "`exact` has checked the range"
        )]
        self.number(at).map(|number| if exact(number) { number as u32 } else { u32::MAX })
    }

    pub(crate) fn time(&self, at: usize) -> Option<Duration> {
        self.number(at).map(millis)
    }

    /// Returns the next string, whose length is the number at `at`. Strings must be read in order.
    pub(crate) fn bytes(&mut self, at: usize) -> Option<&'a [u8]> {
        let length = usize::try_from(self.count(at)?).unwrap_or(usize::MAX);
        let (text, rest) = self.texts.split_at(length.min(self.texts.len()));
        self.texts = rest;
        Some(text)
    }

    pub(crate) fn text(&mut self, at: usize) -> Option<String> {
        self.bytes(at).map(text)
    }
}

/// Decodes the host's UTF-8. The host replaces lone surrogates, which JavaScript strings may
/// contain.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Converts ms to a duration. An invalid value becomes the maximum, which options with a limit
/// reject.
pub(crate) fn millis(ms: f64) -> Duration {
    Duration::try_from_secs_f64(ms / 1000.0).unwrap_or(Duration::MAX)
}
