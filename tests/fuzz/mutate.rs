//! Changes inputs at random, without knowing their format. The same seed always gives the same changes.

/// Numbers at the limits of types and of the lock table.
const NUMBERS: [u64; 12] =
    [0, 1, 2, 5, 8, 255, 10_001, 86_400_001, u32::MAX as u64, 1 << 53, i64::MAX as u64, u64::MAX];
const WORDS: [&str; 16] = [
    "null", "true", "[]", "{}", "\"\"", "-1", "1e999", "0.5", "\\u0000", "\\ud800", "\\u001b", "\\n", "é",
    "/", ",", " ",
];

/// The generator SplitMix64.
pub(super) struct Mutator(pub(super) u64);

impl Mutator {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % end as u64) as usize
    }

    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Returns one of the seeds with one to three changes. Most have only one, so that they get deep into the parser.
    pub(super) fn mutate(&mut self, seeds: &[Vec<u8>]) -> Vec<u8> {
        let mut input = self.pick(seeds).clone();
        for _ in 0..*self.pick(&[1, 1, 1, 2, 3]) {
            self.change(&mut input, seeds);
        }
        input
    }

    fn change(&mut self, input: &mut Vec<u8>, seeds: &[Vec<u8>]) {
        let Some(last) = input.len().checked_sub(1) else { return };
        let (at, number) = (self.below(last + 1), *self.pick(&NUMBERS));
        let digits = input[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (removed, inserted) = match self.below(10) {
            0 | 1 => (1, vec![input[at] ^ 1 << self.below(8)]),
            2 | 3 => (1, vec![input[at].wrapping_add(*self.pick(&[1, 2, 255]))]),
            4 => (8, number.to_le_bytes().into()),
            5 => (digits, number.to_string().into()),
            6 => (digits, self.pick(&WORDS).as_bytes().into()),
            7 => (*self.pick(&[1, 2, 8, last + 1]), Vec::new()),
            _ => {
                let (other, length) = (self.pick(seeds), 1 + self.below(32));
                let piece = other[self.below(other.len())..].iter().take(length);
                (*self.pick(&[0, length]), piece.copied().collect())
            }
        };
        input.splice(at..(at + removed).min(last + 1), inserted);
    }
}
