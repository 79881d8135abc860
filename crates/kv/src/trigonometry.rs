//! Trigonometric functions for the GEO commands, with the same results on every machine.
//!
//! A search's result can be stored in a key, so replicas must agree on it to the last bit. A system library's
//! sine differs between its versions. Here the functions use only sums, products and square roots, whose
//! results are exactly defined.
//!
//! A result is the double nearest to the true value, or in a few cases per thousand its neighbour: the series
//! are summed with a few more bits than a double has (Dekker 1971). So distances have the same digits as in
//! Redis.

use std::f64::consts::FRAC_PI_2;

/// The rounding error of π/2 as a double.
const FRAC_PI_2_REST: f64 = 6.123_233_995_736_766e-17;

/// The rounding error of 1/6 as a double.
const SIXTH_REST: f64 = 9.251_858_538_542_97e-18;

/// An extended-precision number (double-double): the nearest double, and the remaining error.
#[derive(Clone, Copy, Debug)]
struct Sum {
    nearest: f64,
    rest: f64,
}

impl Sum {
    /// Adds two doubles exactly (Knuth).
    fn of(one: f64, other: f64) -> Self {
        let nearest = one + other;
        let added = nearest - one;
        let rest = (one - (nearest - added)) + (other - added);
        Self { nearest, rest }
    }

    /// Multiplies two doubles exactly (Veltkamp and Dekker).
    fn of_product(one: f64, other: f64) -> Self {
        let nearest = one * other;
        let ((high, low), (other_high, other_low)) = (halves(one), halves(other));
        let rest = high * other_high - nearest;
        let rest = rest + high * other_low + low * other_high + low * other_low;
        Self { nearest, rest }
    }

    fn double(self) -> f64 {
        self.nearest + self.rest
    }
}

/// Splits a double into a high and a low part, each with half as many bits, that sum to it exactly.
fn halves(number: f64) -> (f64, f64) {
    const SPLITTER: f64 = 134_217_729.0;
    let scaled = SPLITTER * number;
    let high = scaled - (scaled - number);
    (high, number - high)
}

/// Evaluates a polynomial whose highest coefficient comes first.
fn polynomial(coefficients: &[f64], x: f64) -> f64 {
    coefficients.iter().fold(0.0, |sum, next| sum * x + next)
}

/// Returns the sine of an angle between -π/4 and π/4.
fn near_sine(angle: Sum) -> Sum {
    /// The reciprocals of 5!, -7!, 9! and so on.
    const SERIES: [f64; 8] = [
        -1.0 / 121_645_100_408_832_000.0,
        1.0 / 355_687_428_096_000.0,
        -1.0 / 1_307_674_368_000.0,
        1.0 / 6_227_020_800.0,
        -1.0 / 39_916_800.0,
        1.0 / 362_880.0,
        -1.0 / 5040.0,
        1.0 / 120.0,
    ];
    let x = angle.nearest;
    let square = Sum::of_product(x, x);
    let sixth = Sum::of_product(square.nearest, 1.0 / 6.0);
    let sixth_rest = sixth.rest + square.nearest * SIXTH_REST + square.rest / 6.0;
    let further = square.nearest * square.nearest * polynomial(&SERIES, square.nearest);
    // The ratio sin(x) / x.
    let ratio = Sum::of(1.0, -sixth.nearest);
    let ratio_rest = ratio.rest - sixth_rest + further;
    let sine = Sum::of_product(x, ratio.nearest);
    let cosine = 1.0 - square.nearest * (0.5 - square.nearest / 24.0);
    Sum {
        nearest: sine.nearest,
        rest: sine.rest + x * ratio_rest + angle.rest * cosine,
    }
}

/// Returns the cosine of an angle between -π/4 and π/4.
fn near_cosine(angle: Sum) -> Sum {
    /// The reciprocals of 4!, -6!, 8! and so on.
    const SERIES: [f64; 8] = [
        -1.0 / 6_402_373_705_728_000.0,
        1.0 / 20_922_789_888_000.0,
        -1.0 / 87_178_291_200.0,
        1.0 / 479_001_600.0,
        -1.0 / 3_628_800.0,
        1.0 / 40_320.0,
        -1.0 / 720.0,
        1.0 / 24.0,
    ];
    let x = angle.nearest;
    let square = Sum::of_product(x, x);
    let further = square.nearest * square.nearest * polynomial(&SERIES, square.nearest);
    let cosine = Sum::of(1.0, -0.5 * square.nearest);
    let sine = x * (1.0 - square.nearest / 6.0);
    Sum {
        nearest: cosine.nearest,
        rest: cosine.rest - 0.5 * square.rest + further - angle.rest * sine,
    }
}

/// Reduces an angle to a multiple of π/2, and a remainder between -π/4 and π/4.
fn quartered(angle: f64) -> (i64, Sum) {
    let quarters = (angle / FRAC_PI_2).round();
    // This subtraction is exact, since its operands are close to each other.
    let left = angle - quarters * FRAC_PI_2;
    (quarters as i64, Sum::of(left, -quarters * FRAC_PI_2_REST))
}

/// Returns the sine of an angle between -π and π.
pub(crate) fn sine(angle: f64) -> f64 {
    let (quarters, left) = quartered(angle);
    match quarters.rem_euclid(4) {
        0 => near_sine(left).double(),
        1 => near_cosine(left).double(),
        2 => -near_sine(left).double(),
        _ => -near_cosine(left).double(),
    }
}

/// Returns the cosine of an angle between -π and π.
pub(crate) fn cosine(angle: f64) -> f64 {
    let (quarters, left) = quartered(angle);
    match quarters.rem_euclid(4) {
        0 => near_cosine(left).double(),
        1 => -near_sine(left).double(),
        2 => -near_cosine(left).double(),
        _ => near_sine(left).double(),
    }
}

/// Returns the arcsine of a number from 0 to 1. A larger number counts as 1.
pub(crate) fn arcsine(sine: f64) -> f64 {
    if sine <= 0.5 {
        let angle = near_arcsine(Sum {
            nearest: sine,
            rest: 0.0,
        });
        return angle.double();
    }
    // asin(x) = π/2 - 2 asin(sqrt((1 - x) / 2)).
    let square = 0.5 * (1.0 - sine.min(1.0));
    let root = square.sqrt();
    if root == 0.0 {
        return FRAC_PI_2;
    }
    let product = Sum::of_product(root, root);
    let missing = near_arcsine(Sum {
        nearest: root,
        rest: ((square - product.nearest) - product.rest) / (2.0 * root),
    });
    let angle = Sum::of(FRAC_PI_2, -2.0 * missing.nearest);
    angle.nearest + (angle.rest + FRAC_PI_2_REST - 2.0 * missing.rest)
}

/// Returns the arcsine of a number up to 0.5: a truncated series, then one step of Newton's method.
fn near_arcsine(sine: Sum) -> Sum {
    const SERIES: [f64; 14] = series_of_arcsine();
    let (y, square) = (sine.nearest, sine.nearest * sine.nearest);
    let angle = y * polynomial(&SERIES, square);
    let there = near_sine(Sum {
        nearest: angle,
        rest: 0.0,
    });
    let off = (y - there.nearest) - there.rest + sine.rest;
    Sum {
        nearest: angle,
        rest: off / (1.0 - square).sqrt(),
    }
}

/// Returns the arcsine's coefficients 1, 1/2 · 1/3, 1/2 · 3/4 · 1/5 and so on, the highest first.
const fn series_of_arcsine() -> [f64; 14] {
    let (mut series, mut factor, mut at) = ([0.0; 14], 1.0, 0);
    while at < series.len() {
        let odd = (2 * at + 1) as f64;
        series[series.len() - 1 - at] = factor / odd;
        factor *= odd / (odd + 1.0);
        at += 1;
    }
    series
}

#[cfg(test)]
mod tests {
    use std::f64::consts::PI;

    use kvorum_base::Prng;

    use super::*;

    fn draw(prng: &mut Prng, most: f64) -> f64 {
        most * (prng.next_u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns the distance between two doubles of the same sign, in units in the last place.
    fn apart(one: f64, other: f64) -> u64 {
        one.to_bits().abs_diff(other.to_bits())
    }

    #[test]
    fn the_systems_library_says_nearly_the_same() {
        let mut prng = Prng::new(1);
        let (mut others, count) = (0, 20_000);
        for _ in 0..count {
            let (angle, part) = (draw(&mut prng, 2.0 * PI) - PI, draw(&mut prng, 1.0));
            for (own, library) in [
                (sine(angle), angle.sin()),
                (cosine(angle), angle.cos()),
                (arcsine(part), part.asin()),
            ] {
                let apart = apart(own, library);
                assert!(apart <= 2, "{own} and {library} of {angle} or {part}");
                others += u64::from(apart > 0);
            }
        }
        assert!(others < 3 * count / 20, "{others} of {count} differ");
    }

    #[test]
    fn edges() {
        assert_eq!((sine(0.0), cosine(0.0), arcsine(0.0)), (0.0, 1.0, 0.0));
        assert_eq!((sine(FRAC_PI_2), sine(-FRAC_PI_2)), (1.0, -1.0));
        assert_eq!((cosine(PI), sine(PI)), (-1.0, 2.0 * FRAC_PI_2_REST));
        assert_eq!((arcsine(1.0), arcsine(1.000_000_1)), (FRAC_PI_2, FRAC_PI_2));
        assert_eq!(arcsine(0.5).to_bits(), 0x3fe0_c152_382d_7366);
    }

    /// Replicas on other machines must compute exactly these bits.
    #[test]
    fn results_never_change() {
        let mut prng = Prng::new(7);
        let mut all = 0u64;
        for _ in 0..1000 {
            let (angle, part) = (draw(&mut prng, 2.0 * PI) - PI, draw(&mut prng, 1.0));
            for result in [sine(angle), cosine(angle), arcsine(part)] {
                all = all.rotate_left(5) ^ result.to_bits();
            }
        }
        assert_eq!(all, 0xb878_443d_de72_b05c);
    }
}
