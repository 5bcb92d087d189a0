//! MD5 (RFC 1321), for roles whose passwords were stored before SCRAM. `ring` does not have it.

const SHIFTS: [[u32; 4]; 4] = [[7, 12, 17, 22], [5, 9, 14, 20], [4, 11, 16, 23], [6, 10, 15, 21]];

/// The hash in hex digits.
pub(super) fn hex(text: &[u8]) -> String {
    let mut padded = [text, &[0x80]].concat();
    padded.resize((padded.len() + 8).next_multiple_of(64) - 8, 0);
    padded.extend((text.len() as u64 * 8).to_le_bytes());
    let mut state = [0x6745_2301, 0xefcd_ab89, 0x98ba_dcfe, 0x1032_5476_u32];
    for block in padded.as_chunks::<4>().0.chunks(16) {
        let mixed = (0..64).fold(state, |state, step| mix(state, step, block));
        state = std::array::from_fn(|at| state[at].wrapping_add(mixed[at]));
    }
    state.map(|word| format!("{:08x}", word.swap_bytes())).concat()
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "as the RFC defines it"
)]
fn mix([a, b, c, d]: [u32; 4], step: u8, block: &[[u8; 4]]) -> [u32; 4] {
    let at = usize::from(step);
    let (bits, word) = match at / 16 {
        0 => (b & c | !b & d, at),
        1 => (d & b | !d & c, 5 * at + 1),
        2 => (b ^ c ^ d, 3 * at + 5),
        _ => (c ^ (b | !d), 7 * at),
    };
    let sine = (f64::from(step + 1).sin().abs() * 4_294_967_296.0) as u32;
    let sum =
        [bits, sine, u32::from_le_bytes(block[word % 16])].into_iter().fold(a, u32::wrapping_add);
    [d, b.wrapping_add(sum.rotate_left(SHIFTS[at / 16][at % 4])), b, c]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_examples_of_rfc_1321_have_their_hashes() {
        assert_eq!(hex(b""), "d41d8cd98f00b204e9800998ecf8427e");
        assert_eq!(hex(b"message digest"), "f96b697d7cb7938d525a2f31aaf161d0");
        assert_eq!(hex(&b"1234567890".repeat(8)), "57edf4a22be3c955ac49da2e2107b67a");
    }
}
