//! The hash that identifies a visited state. The standard library's hasher would take half of a
//! search's time: it resists adversarial keys, which is not needed here.

use std::hash::{Hash, Hasher};

/// A 64-bit hash. Different values collide in only one case in many millions.
pub(crate) fn fingerprint(value: &impl Hash) -> u64 {
    let mut hasher = Folding(START);
    value.hash(&mut hasher);
    hasher.finish()
}

/// The fractions of π and of the golden ratio, whose bits have no pattern.
const START: u64 = 0x243f_6a88_85a3_08d3;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Multiplies for each word, and folds the upper half of the product onto the lower one.
struct Folding(u64);

impl Hasher for Folding {
    #[expect(clippy::cast_possible_truncation, reason = "both halves are used")]
    fn write_u64(&mut self, word: u64) {
        let product = u128::from((self.0 ^ word).wrapping_add(START)) * u128::from(FACTOR);
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        self.write_u64(rest.iter().fold(1, |word, &byte| word << 8 | u64::from(byte)));
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn similar_values_have_distinct_and_uniform_fingerprints() {
        let values = (0..1_000_000_u32)
            .map(|n| (vec![0_u8; n as usize % 10], n / 10 % 100, u64::from(n / 1000) << 40));
        let numbers: HashSet<u64> = values.map(|value| fingerprint(&value)).collect();
        assert_eq!(numbers.len(), 1_000_000);
        // A search uses the lowest bits to choose the states that it drains.
        let chosen = numbers.iter().filter(|number| number.is_multiple_of(64)).count();
        assert!((15_000..16_250).contains(&chosen), "{chosen}");
    }
}
