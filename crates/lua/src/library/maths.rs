//! `math`. Square roots and roundings are exact everywhere; the rest comes from `libm`, not the system's
//! library.

use crate::library::{Arguments, Body, Failure, Results};
use crate::run::Run;

pub(super) const FUNCTIONS: &[(&str, Body)] = &[
    ("abs", |_, arguments| one(arguments, f64::abs)),
    ("acos", |_, arguments| one(arguments, libm::acos)),
    ("asin", |_, arguments| one(arguments, libm::asin)),
    ("atan", |_, arguments| one(arguments, libm::atan)),
    ("atan2", |_, arguments| two(arguments, libm::atan2)),
    ("ceil", |_, arguments| one(arguments, f64::ceil)),
    ("cos", |_, arguments| one(arguments, libm::cos)),
    ("cosh", |_, arguments| one(arguments, libm::cosh)),
    ("deg", |_, arguments| one(arguments, |angle| angle / DEGREE)),
    ("exp", |_, arguments| one(arguments, libm::exp)),
    ("floor", |_, arguments| one(arguments, f64::floor)),
    ("fmod", |_, arguments| two(arguments, libm::fmod)),
    ("frexp", |_, arguments| {
        let (mantissa, exponent) = libm::frexp(arguments.number(0)?);
        Ok(Results::Many(vec![
            mantissa.into(),
            f64::from(exponent).into(),
        ]))
    }),
    ("ldexp", |_, arguments| {
        let exponent = arguments.integer(1)?.clamp(-3000, 3000);
        Ok(libm::ldexp(arguments.number(0)?, exponent as i32).into())
    }),
    ("log", |_, arguments| one(arguments, libm::log)),
    ("log10", |_, arguments| one(arguments, libm::log10)),
    ("max", |_, arguments| {
        most(arguments, |number, most| number > most)
    }),
    ("min", |_, arguments| {
        most(arguments, |number, least| number < least)
    }),
    ("mod", |_, arguments| two(arguments, libm::fmod)),
    ("modf", |_, arguments| {
        let number = arguments.number(0)?;
        let rest = if number.is_infinite() {
            0.0
        } else {
            number - number.trunc()
        };
        Ok(Results::Many(vec![number.trunc().into(), rest.into()]))
    }),
    ("pow", |_, arguments| two(arguments, libm::pow)),
    ("rad", |_, arguments| one(arguments, |angle| angle * DEGREE)),
    ("random", random),
    ("randomseed", |run, arguments| {
        let seed = arguments.integer(0)? as u32;
        run.settings.chance = Chance::new(u64::from(seed) << 16 | 0x330e);
        Ok(Results::None)
    }),
    ("sin", |_, arguments| one(arguments, libm::sin)),
    ("sinh", |_, arguments| one(arguments, libm::sinh)),
    ("sqrt", |_, arguments| one(arguments, f64::sqrt)),
    ("tan", |_, arguments| one(arguments, libm::tan)),
    ("tanh", |_, arguments| one(arguments, libm::tanh)),
];

const DEGREE: f64 = std::f64::consts::PI / 180.0;

fn one(arguments: &Arguments<'_>, function: fn(f64) -> f64) -> Result<Results, Failure> {
    Ok(function(arguments.number(0)?).into())
}

fn two(arguments: &Arguments<'_>, function: fn(f64, f64) -> f64) -> Result<Results, Failure> {
    Ok(function(arguments.number(0)?, arguments.number(1)?).into())
}

fn most(arguments: &Arguments<'_>, is_more: fn(f64, f64) -> bool) -> Result<Results, Failure> {
    let mut most = arguments.number(0)?;
    for index in 1..arguments.values.len() {
        let number = arguments.number(index)?;
        if is_more(number, most) {
            most = number;
        }
    }
    Ok(most.into())
}

/// The generator of `math.random`: POSIX `lrand48`, so the same on all replicas.
#[derive(Debug)]
pub(super) struct Chance(u64);

impl Chance {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next random number in `[0, 1)`.
    fn next(&mut self) -> f64 {
        let next = self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb);
        self.0 = next & 0xffff_ffff_ffff;
        let most = f64::from(i32::MAX);
        (self.0 >> 17) as f64 % most / most
    }
}

fn random(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let chance = run.settings.chance.next();
    let (least, most, last) = match arguments.values.len() {
        0 => return Ok(chance.into()),
        1 => (1, arguments.integer(0)?, 0),
        2 => (arguments.integer(0)?, arguments.integer(1)?, 1),
        _ => return Err("wrong number of arguments".into()),
    };
    if least > most {
        return Err(arguments.wrong(last, "interval is empty"));
    }
    let (least, most) = (least as f64, most as f64);
    Ok(((chance * (most - least + 1.0)).floor() + least).into())
}
