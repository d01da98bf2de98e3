//! A mutation fuzzer for unit tests. Unlike libFuzzer it needs no instrumented build, so it also reaches private decoders of
//! crates that take minutes to compile.
//!
//! The same seed gives the same inputs: `FUZZ_SEED=7 FUZZ_RUNS=1000000 scripts/cargo-test --workspace fuzz`.

use std::panic::{AssertUnwindSafe, catch_unwind};

const INPUT_BYTES_MAX: usize = 2048;

/// Passes the samples and `runs` mutations of them to `decode`. The variable `FUZZ_RUNS` overrides this number.
///
/// # Panics
///
/// With the input, if `decode` panics.
pub fn fuzz(samples: &[impl AsRef<[u8]>], runs: u64, decode: impl Fn(&[u8])) {
    let corpus: Vec<_> = samples.iter().map(|sample| sample.as_ref().to_vec()).collect();
    corpus.iter().for_each(|input| decode(input));
    let seed = number("FUZZ_SEED", 1);
    for round in 0..number("FUZZ_RUNS", runs) {
        let input = mutate(&corpus, &mut Random(seed << 32 ^ round));
        let ran = catch_unwind(AssertUnwindSafe(|| decode(&input)));
        assert!(ran.is_ok(), "seed {seed} round {round}: {}", input.escape_ascii());
    }
}

fn number(variable: &str, default: u64) -> u64 {
    match std::env::var(variable) {
        Ok(text) => text.parse().expect("a number"),
        Err(_) => default,
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound.max(1) as u64).expect("below a usize")
    }
}

/// Bytes with a special meaning for one of the decoders.
const SPECIAL_BYTES: &[u8] =
    b"\x00\x01\x02\x04\x10\x30\x32\x40\x53\x70\x7f\x80\x82\xa0\xc0\xd0\xe0\xff%=&/?$#+\n\r:,\\'\"()[]{}";

fn mutate(corpus: &[Vec<u8>], random: &mut Random) -> Vec<u8> {
    let mut input = corpus[random.below(corpus.len())].clone();
    for _ in 0..=random.below(6) {
        let at = random.below(input.len());
        let length = random.below(input.len() - at).min(1 + random.below(16));
        match random.below(8) {
            0 if !input.is_empty() => input[at] ^= 1 << random.below(8),
            1 if !input.is_empty() => input[at] = SPECIAL_BYTES[random.below(SPECIAL_BYTES.len())],
            2 => input.insert(at, SPECIAL_BYTES[random.below(SPECIAL_BYTES.len())]),
            3 if !input.is_empty() => input[at] = random.next() as u8,
            4 => drop(input.drain(at..at + length)),
            5 => input.truncate(at),
            6 => {
                let copied = input[at..at + length].to_vec();
                let to = random.below(input.len());
                drop(input.splice(to..to, copied));
            }
            _ => {
                let other = &corpus[random.below(corpus.len())];
                input.truncate(at);
                input.extend_from_slice(&other[random.below(other.len())..]);
            }
        }
    }
    input.truncate(INPUT_BYTES_MAX);
    input
}
