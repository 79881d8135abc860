//! Scalar quantisation: a *sketch* of a vector with one byte for each element.
//!
//! A search of the graph mostly waits for memory. So it navigates by sketches, which are a quarter of the
//! size of single-precision vectors, and only its results get their true distances.
//!
//! A sketch holds the vector's direction as multiples of a step, then that step and the norm as `f32`.
//! It needs no training. Its error is negligible for embeddings, but not for vectors that point almost
//! the same way, such as points far from the origin. For those it gives no estimate.

use crate::kernel;
use crate::limits::{ROW_UNITS, SKETCH_DIMENSIONS_MIN, SKETCH_STEPS_MIN};
use crate::space::{Metric, Space, VectorRef};

const TRAILER_BYTES: usize = 8;

struct Sketch<'a> {
    multiples: &'a [u8],
    step: f64,
    norm: f64,
}

impl<'a> Sketch<'a> {
    #[inline]
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (rest, &norm) = bytes.split_last_chunk()?;
        let (multiples, &step) = rest.split_last_chunk()?;
        Some(Self {
            multiples,
            step: f32::from_le_bytes(step).into(),
            norm: f32::from_le_bytes(norm).into(),
        })
    }
}

/// Returns the size of a quantised vector, or `None` if the vectors are too small to gain from that.
pub(crate) fn bytes(space: Space) -> Option<usize> {
    let gains = space.dimensions() >= SKETCH_DIMENSIONS_MIN && space.element_type().bytes() > 1;
    gains.then_some(space.dimensions() + TRAILER_BYTES)
}

pub(crate) fn encode(space: Space, vector: VectorRef<'_>) -> Vec<u8> {
    let numbers = space.element_type().decode(vector.blob);
    let largest = numbers
        .iter()
        .fold(0.0, |largest, number| number.abs().max(largest));
    let (scale, norm) = (
        f64::from(i8::MAX) / largest,
        vector.squared_norm.sqrt() as f32,
    );
    let round = |number: f64| (number + 0.5_f64.copysign(number)) as i8 as u8;
    let mut bytes: Vec<u8> = numbers.iter().map(|number| round(number * scale)).collect();
    // If the norm is zero or extreme, store an infinite step. `distance` then refuses to use this copy.
    let step = if norm.is_normal() {
        1.0 / (scale * f64::from(norm)) as f32
    } else {
        f32::INFINITY
    };
    bytes.extend([step, norm].map(f32::to_le_bytes).as_flattened());
    bytes
}

/// Estimates the distance from two quantised vectors; `None` if one is empty or too coarse.
#[inline]
pub(crate) fn distance(metric: Metric, a: &[u8], b: &[u8]) -> Option<f64> {
    let (a, b) = (Sketch::decode(a)?, Sketch::decode(b)?);
    let cosine = f64::from(kernel::integer_product(a.multiples, b.multiples)) * (a.step * b.step);
    let product = cosine * a.norm * b.norm;
    (1.0 - cosine > SKETCH_STEPS_MIN * (a.step + b.step)).then_some(match metric {
        Metric::Cosine => 1.0 - cosine,
        Metric::L2 => a.norm * a.norm + b.norm * b.norm - 2.0 * product,
        Metric::InnerProduct => 1.0 - product,
    })
}

/// Returns the cost of [`distance`] for quantised vectors of this size, in units of about a nanosecond.
pub(crate) fn distance_units(bytes: usize) -> u64 {
    2 * ROW_UNITS + bytes as u64 / 6
}

#[cfg(test)]
mod tests {
    use kvorum_base::Prng;

    use super::*;
    use crate::kernel::ElementType::{BFloat16, Float16, Float32, Float64};

    /// The relative error for two random vectors, if they have an estimate.
    fn error(space: Space, element: fn(f64) -> f64) -> Option<f64> {
        let [a, b] = [1, 2].map(Prng::new).map(|mut rng| {
            let numbers = [(); 100].map(|()| element(rng.below(100) as f64));
            space.vector_from_numbers(&numbers).unwrap()
        });
        let estimate = distance(
            space.metric(),
            &encode(space, a.as_ref()),
            &encode(space, b.as_ref()),
        )?;
        Some((estimate / space.distance(&a, &b) - 1.0).abs())
    }

    #[test]
    fn an_estimate_is_close_or_missing() {
        for element_type in [Float16, BFloat16, Float32, Float64] {
            for metric in [Metric::Cosine, Metric::L2, Metric::InnerProduct] {
                let space = Space::new(element_type, 100, metric).unwrap();
                assert!(error(space, |number| number - 30.0).unwrap() < 0.01);
                assert_eq!(error(space, |number| number + 5000.0), None);
                assert_eq!(error(space, |number| number * 1e-60), None);
                assert_eq!(error(space, |_| 0.0), None);
            }
        }
    }
}
