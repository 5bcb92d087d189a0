//! Writes and reads numbers, texts and lists as `ZooKeeper` does ("jute"): big-endian, lengths
//! first.

/// The maximum number of strings in a list. An empty one has 4 bytes on the wire, but 24 in memory.
const MAX_STRINGS: i32 = 2_000_000;

/// A message that is being written. Its first four bytes are for its length.
pub(super) struct Writer(Vec<u8>);

impl Writer {
    pub(super) fn new() -> Self {
        Self(vec![0; 4])
    }

    pub(super) fn int(mut self, number: i32) -> Self {
        self.0.extend(number.to_be_bytes());
        self
    }

    pub(super) fn long(mut self, number: i64) -> Self {
        self.0.extend(number.to_be_bytes());
        self
    }

    pub(super) fn flag(mut self, is: bool) -> Self {
        self.0.push(u8::from(is));
        self
    }

    pub(super) fn bytes(self, bytes: &[u8]) -> Self {
        let mut writer = self.int(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
        writer.0.extend(bytes);
        writer
    }

    pub(super) fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    /// The whole message, with its length in front.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len() - 4).unwrap_or(u32::MAX);
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0
    }
}

/// The unread rest of a message. Each method returns `None` if the message is too short.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (part, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(part)
    }

    pub(super) fn int(&mut self) -> Option<i32> {
        self.take(4)?.try_into().ok().map(i32::from_be_bytes)
    }

    pub(super) fn long(&mut self) -> Option<i64> {
        self.take(8)?.try_into().ok().map(i64::from_be_bytes)
    }

    pub(super) fn flag(&mut self) -> Option<bool> {
        Some(self.take(1)? != [0])
    }

    /// Reads bytes that follow their length; -1 stands for none.
    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.int()?;
        if length == -1 { Some(&[]) } else { self.take(usize::try_from(length).ok()?) }
    }

    pub(super) fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    pub(super) fn texts(&mut self) -> Option<Vec<String>> {
        let count = self.int().filter(|&count| count <= MAX_STRINGS)?;
        (0..count.max(0)).map(|_| self.text()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_reading_stops_at_the_end() {
        let message =
            Writer::new().int(-7).long(1 << 40).flag(true).text("a/b").bytes(b"").finish();
        assert_eq!(message[..4], [0, 0, 0, 24]);
        let mut reader = Reader(&message[4..]);
        assert_eq!(
            (reader.int(), reader.long(), reader.flag()),
            (Some(-7), Some(1 << 40), Some(true))
        );
        assert_eq!((reader.text().as_deref(), reader.bytes()), (Some("a/b"), Some(&b""[..])));
        assert_eq!((reader.int(), reader.flag()), (None, None));
    }

    #[test]
    fn a_list_of_too_many_texts_is_refused_although_its_bytes_are_few() {
        let count = 3_000_000;
        let message = [&i32::to_be_bytes(count)[..], &vec![0; 12_000_000]].concat();
        assert!(Reader(&message).texts().is_none());
    }

    #[test]
    fn a_wrong_length_is_refused_without_allocating() {
        for length in [i32::MAX, 5, -2] {
            let message = Writer::new().int(length).int(0).finish();
            assert_eq!(Reader(&message[4..]).text(), None, "{length}");
            assert!(Reader(&message[4..]).texts().is_none_or(|texts| texts.is_empty()));
        }
    }
}
