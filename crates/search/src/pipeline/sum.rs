//! Sums of doubles that do not depend on the order of addition, and so not on the placement of keys.
//!
//! A sum is kept exactly, as a floating-point expansion (Shewchuk, "Adaptive Precision Floating-Point
//! Arithmetic", section 2.4), and rounded once at the end. Only an overflow on the way depends on the order.

use kvorum_base::Reader;
use kvorum_base::cursor::put_varint;

use crate::error::Result;

#[derive(Clone, Default, Debug)]
pub(super) struct Sum {
    /// Nonzero floats that add up to the exact sum: smallest first, with no overlapping bits. Or else a
    /// single infinity or NaN.
    parts: Vec<f64>,
}

impl Sum {
    pub(super) fn add(&mut self, mut carry: f64) {
        // Fast path, usual for integers: the addition has no rounding error.
        if let [only] = &mut self.parts[..]
            && let (sum, 0.0) = two_sum(carry, *only)
            && sum != 0.0
        {
            *only = sum;
            return;
        }
        self.parts.retain_mut(|part| {
            (carry, *part) = two_sum(carry, *part);
            *part != 0.0
        });
        if !carry.is_finite() {
            self.parts.clear();
        }
        if carry != 0.0 {
            self.parts.push(carry);
        }
    }

    pub(super) fn add_product(&mut self, one: f64, other: f64) {
        let product = one * other;
        self.add(product);
        self.add(one.mul_add(other, -product));
    }

    /// The double that is nearest to the sum.
    pub(super) fn rounded(&self) -> f64 {
        let mut parts = self.parts.iter().rev();
        let (mut sum, mut error) = (parts.next().copied().unwrap_or(0.0), 0.0);
        while error == 0.0
            && let Some(part) = parts.next()
        {
            (sum, error) = two_sum(sum, *part);
        }
        let neighbour = sum + 2.0 * error;
        let was_tie = neighbour - sum == 2.0 * error;
        match parts.next() {
            Some(part) if was_tie && part.signum() == error.signum() => neighbour,
            _ => sum,
        }
    }

    /// Returns the sample standard deviation of `count` numbers, from their sum and their sum of squares.
    pub(super) fn deviation(&self, squares: &Self, count: f64) -> f64 {
        if count < 2.0 {
            return 0.0;
        }
        let mut spread = Self::default();
        for part in &squares.parts {
            spread.add_product(*part, count);
        }
        for one in &self.parts {
            self.parts
                .iter()
                .for_each(|other| spread.add_product(-one, *other));
        }
        (spread.rounded() / (count * (count - 1.0))).sqrt()
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.parts.len() as u64);
        out.extend(self.parts.iter().flat_map(|part| part.to_le_bytes()));
    }

    pub(super) fn merge(&mut self, reader: &mut Reader<'_>) -> Result<()> {
        for _ in 0..reader.varint("sum")? {
            self.add(f64::from_bits(reader.u64("sum")?));
        }
        Ok(())
    }
}

/// Returns the floating-point sum of two numbers, and its exact rounding error.
fn two_sum(one: f64, other: f64) -> (f64, f64) {
    let sum = one + other;
    let share = sum - one;
    (sum, (one - (sum - share)) + (other - share))
}
