//! Arithmetic on little-endian elements, with the same result on every machine.
//!
//! A sum of floats depends on its order. So the order is fixed here: element *i* goes to partial sum
//! *i* mod [`LANES`], and the partial sums are folded in halves. The compiler maps the lanes to
//! registers of any width, and never fuses a multiplication with an addition. `multiversion` compiles
//! the loops for several instruction sets and picks one at run time; every aarch64 has NEON anyway.

use std::array::from_fn;
use std::ops::{Add, Mul, Sub};

use half::{bf16, f16};
use multiversion::multiversion;

/// The number of partial sums. They fill four AVX2 registers of `f32`, which hides an addition's latency.
const LANES: usize = 32;

/// The type of a vector's elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElementType {
    /// IEEE 754 half precision.
    Float16,
    /// The upper half of a single-precision float.
    BFloat16,
    /// IEEE 754 single precision.
    Float32,
    /// IEEE 754 double precision. Only this type has distances of double precision.
    Float64,
    /// Integers from -128 to 127.
    Int8,
    /// Integers from 0 to 255.
    Uint8,
}

/// The function of two elements that is summed over a pair of vectors.
#[derive(Clone, Copy)]
pub(crate) enum Term {
    Product,
    SquaredDifference,
}

impl ElementType {
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Self::Int8 | Self::Uint8 => 1,
            Self::Float16 | Self::BFloat16 => 2,
            Self::Float32 => 4,
            Self::Float64 => 8,
        }
    }

    /// Appends `number` as one element. Floats round, perhaps to infinity; integer types refuse to round.
    pub(crate) fn encode(self, number: f64, blob: &mut Vec<u8>) -> Option<()> {
        match self {
            // Convert via `f32`: `f16::from_f64` rounds once on some CPUs and twice on others.
            Self::Float16 => blob.extend(f16::from_f32(number as f32).to_le_bytes()),
            Self::BFloat16 => blob.extend(bf16::from_f32(number as f32).to_le_bytes()),
            Self::Float32 => blob.extend((number as f32).to_le_bytes()),
            Self::Float64 => blob.extend(number.to_le_bytes()),
            Self::Int8 if f64::from(number as i8) == number => blob.push(number as i8 as u8),
            Self::Uint8 if f64::from(number as u8) == number => blob.push(number as u8),
            Self::Int8 | Self::Uint8 => return None,
        }
        Some(())
    }

    pub(crate) fn decode(self, blob: &[u8]) -> Vec<f64> {
        fn each<const N: usize, T: Into<f64>>(
            blob: &[u8],
            decode: impl Fn([u8; N]) -> T,
        ) -> Vec<f64> {
            let elements = blob.as_chunks().0.iter();
            elements.map(|&bytes| decode(bytes).into()).collect()
        }
        match self {
            Self::Float16 => each(blob, f16::from_le_bytes),
            Self::BFloat16 => each(blob, decode_bfloat16),
            Self::Float32 => each(blob, f32::from_le_bytes),
            Self::Float64 => each(blob, f64::from_le_bytes),
            Self::Int8 => each(blob, i8::from_le_bytes),
            Self::Uint8 => each(blob, u8::from_le_bytes),
        }
    }
}

/// Sums the products or squared differences of the elements of two encoded vectors of equal length.
#[multiversion(targets("x86_64+avx+avx2"))]
pub(crate) fn sum(element_type: ElementType, term: Term, a: &[u8], b: &[u8]) -> f64 {
    match element_type {
        ElementType::Float16 => sum_decoded(term, a, b, decode_float16),
        ElementType::BFloat16 => sum_decoded(term, a, b, decode_bfloat16),
        ElementType::Float32 => sum_decoded(term, a, b, f32::from_le_bytes),
        ElementType::Float64 => sum_decoded(term, a, b, f64::from_le_bytes),
        ElementType::Int8 => sum_decoded(term, a, b, |[byte]| f32::from(byte as i8)),
        ElementType::Uint8 => sum_decoded(term, a, b, |[byte]| f32::from(byte)),
    }
}

/// Returns the inner product of signed bytes. With at most `DIMENSIONS_MAX` of them it cannot overflow, and
/// an overflow check would prevent SIMD instructions.
#[multiversion(targets("x86_64+avx+avx2"))]
pub(crate) fn integer_product(a: &[u8], b: &[u8]) -> i32 {
    let mut sum = 0_i32;
    for (&x, &y) in a.iter().zip(b) {
        sum = sum.wrapping_add(i32::from(x as i8).wrapping_mul(i32::from(y as i8)));
    }
    sum
}

// Must be inlined, so that it is compiled for the SIMD instruction set of its caller.
#[inline(always)]
fn sum_decoded<const N: usize, F>(
    term: Term,
    a: &[u8],
    b: &[u8],
    decode: impl Fn([u8; N]) -> F,
) -> f64
where
    F: Copy + Default + Add<Output = F> + Sub<Output = F> + Mul<Output = F> + Into<f64>,
{
    let lanes = match term {
        Term::Product => partial_sums(a, b, |x, y| decode(x) * decode(y)),
        Term::SquaredDifference => partial_sums(a, b, |x, y| {
            let difference = decode(x) - decode(y);
            difference * difference
        }),
    };
    fold(&lanes).into()
}

#[inline(always)]
fn partial_sums<const N: usize, F>(
    a: &[u8],
    b: &[u8],
    term: impl Fn([u8; N], [u8; N]) -> F,
) -> [F; LANES]
where
    F: Copy + Default + Add<Output = F>,
{
    let (a_blocks, a_rest) = a.as_chunks::<N>().0.as_chunks::<LANES>();
    let (b_blocks, b_rest) = b.as_chunks::<N>().0.as_chunks::<LANES>();
    let mut lanes = [F::default(); LANES];
    for (x, y) in a_blocks.iter().zip(b_blocks) {
        for lane in 0..LANES {
            lanes[lane] = lanes[lane] + term(x[lane], y[lane]);
        }
    }
    for lane in 0..a_rest.len() {
        lanes[lane] = lanes[lane] + term(a_rest[lane], b_rest[lane]);
    }
    lanes
}

// Adds up the partial sums of a distance. Never inline this: it would compile to unaligned stores and loads
// that double the time of the whole distance computation.
#[inline(never)]
fn fold<F: Copy + Add<Output = F>>(lanes: &[F; LANES]) -> F {
    let sixteen: [F; 16] = from_fn(|lane| lanes[lane] + lanes[lane + 16]);
    let eight: [F; 8] = from_fn(|lane| sixteen[lane] + sixteen[lane + 8]);
    let four: [F; 4] = from_fn(|lane| eight[lane] + eight[lane + 4]);
    (four[0] + four[2]) + (four[1] + four[3])
}

/// Decodes a finite number. Unlike the general conversion, this compiles to vector instructions.
#[inline(always)]
fn decode_float16(bytes: [u8; 2]) -> f32 {
    const EXPONENT_SHIFT: u32 = (127 - 15) << 23;
    const SUBNORMAL_STEP: f32 = 1.0 / (1 << 24) as f32;
    let bits = u32::from(u16::from_le_bytes(bytes));
    let (sign, magnitude) = (bits & 0x8000, bits & 0x7fff);
    let normal = (magnitude << 13) + EXPONENT_SHIFT;
    let subnormal = (magnitude as f32 * SUBNORMAL_STEP).to_bits();
    f32::from_bits(sign << 16 | if magnitude < 0x400 { subnormal } else { normal })
}

#[inline(always)]
fn decode_bfloat16(bytes: [u8; 2]) -> f32 {
    f32::from_bits(u32::from(u16::from_le_bytes(bytes)) << 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_finite_half_is_decoded_exactly() {
        for half in (0..=u16::MAX)
            .map(f16::from_bits)
            .filter(|half| half.is_finite())
        {
            assert_eq!(
                decode_float16(half.to_le_bytes()).to_bits(),
                half.to_f32().to_bits()
            );
        }
    }

    #[test]
    fn the_instruction_set_changes_no_bit() {
        let numbers = (1..400).map(|number| 1.0 / number as f32);
        let blob: Vec<u8> = numbers.flat_map(f32::to_le_bytes).collect();
        for bytes in (4..blob.len()).step_by(4) {
            let (a, b) = (&blob[..bytes], &blob[blob.len() - bytes..]);
            for term in [Term::Product, Term::SquaredDifference] {
                let baseline = sum_decoded(term, a, b, f32::from_le_bytes);
                assert_eq!(sum(ElementType::Float32, term, a, b), baseline);
            }
        }
    }
}
