//! `string.format`.

use crate::library::{Arguments, Failure, Results};
use crate::number;
use crate::run::Run;
use crate::value::Value;

/// The flags, width and precision between `%` and the conversion letter.
#[derive(Default)]
struct Shape {
    is_left: bool,
    has_sign: bool,
    has_blank: bool,
    is_alternate: bool,
    has_zeros: bool,
    width: usize,
    precision: Option<usize>,
}

impl Shape {
    fn read(mut format: &[u8]) -> Result<(Self, &[u8]), Failure> {
        let mut shape = Self::default();
        loop {
            let flag = match format.first() {
                Some(b'-') => &mut shape.is_left,
                Some(b'+') => &mut shape.has_sign,
                Some(b' ') => &mut shape.has_blank,
                Some(b'#') => &mut shape.is_alternate,
                Some(b'0') => &mut shape.has_zeros,
                _ => break,
            };
            if std::mem::replace(flag, true) {
                return Err("invalid format (repeated flags)".into());
            }
            format = &format[1..];
        }
        shape.width = digits(&mut format)?;
        if let Some((b'.', rest)) = format.split_first() {
            format = rest;
            shape.precision = Some(digits(&mut format)?);
        }
        Ok((shape, format))
    }

    /// Appends `text`, padded to the width with spaces or zeros.
    fn pad(&self, text: &[u8], is_number: bool, out: &mut Vec<u8>) {
        let missing = self.width.saturating_sub(text.len());
        if self.is_left {
            out.extend_from_slice(text);
            out.resize(out.len() + missing, b' ');
        } else if self.has_zeros && is_number {
            let sign = usize::from(matches!(text.first(), Some(b'-' | b'+' | b' ')));
            out.extend_from_slice(&text[..sign]);
            out.resize(out.len() + missing, b'0');
            out.extend_from_slice(&text[sign..]);
        } else {
            out.resize(out.len() + missing, b' ');
            out.extend_from_slice(text);
        }
    }

    fn signed(&self, is_negative: bool, digits: &str) -> String {
        let sign = match (is_negative, self.has_sign, self.has_blank) {
            (true, ..) => "-",
            (_, true, _) => "+",
            (_, _, true) => " ",
            _ => "",
        };
        format!("{sign}{digits}")
    }

    /// Pads an integer's digits with leading zeros up to the precision.
    fn whole(&self, digits: String) -> String {
        let digits = if self.precision == Some(0) && digits == "0" {
            String::new()
        } else {
            digits
        };
        format!("{digits:0>width$}", width = self.precision.unwrap_or(1))
    }
}

/// Parses a width or precision of at most two digits.
fn digits(format: &mut &[u8]) -> Result<usize, Failure> {
    let mut number = 0;
    for count in 0.. {
        let Some((digit @ b'0'..=b'9', rest)) = format.split_first() else {
            break;
        };
        if count == 2 {
            return Err("invalid format (width or precision too long)".into());
        }
        number = number * 10 + usize::from(digit - b'0');
        *format = rest;
    }
    Ok(number)
}

pub(super) fn format(run: &mut Run<'_>, arguments: &Arguments<'_>) -> Result<Results, Failure> {
    let format = arguments.text(0)?;
    run.spend(format.len())?;
    let mut rest = &format[..];
    let mut out = Vec::new();
    let mut index = 0;
    while let Some((byte, behind)) = rest.split_first() {
        if *byte != b'%' {
            out.push(*byte);
            rest = behind;
            continue;
        }
        if let [b'%', behind @ ..] = behind {
            out.push(b'%');
            rest = behind;
            continue;
        }
        index += 1;
        if index >= arguments.values.len() {
            return Err(arguments.wrong(index, "no value"));
        }
        let (shape, behind) = Shape::read(behind)?;
        let kind = behind.first().copied();
        write(arguments, index, &shape, kind, &mut out)?;
        run.take(out.len() / 8)?;
        rest = behind.get(1..).unwrap_or_default();
    }
    run.take(out.len())?;
    Ok(Value::Text(out.into()).into())
}

fn write(
    arguments: &Arguments<'_>,
    index: usize,
    shape: &Shape,
    kind: Option<u8>,
    out: &mut Vec<u8>,
) -> Result<(), Failure> {
    match kind {
        Some(b'c') => shape.pad(&[arguments.integer(index)? as u8], false, out),
        Some(b'd' | b'i') => {
            let number = arguments.number(index)? as i64;
            let digits = shape.whole(number.unsigned_abs().to_string());
            let text = shape.signed(number < 0, &digits);
            shape.pad(text.as_bytes(), shape.precision.is_none(), out);
        }
        Some(kind @ (b'u' | b'o' | b'x' | b'X')) => {
            let number = unsigned(arguments.number(index)?);
            let prefix = match kind {
                b'x' if shape.is_alternate && number > 0 => "0x",
                b'X' if shape.is_alternate && number > 0 => "0X",
                b'o' if shape.is_alternate && number > 0 => "0",
                _ => "",
            };
            let digits = shape.whole(match kind {
                b'o' => format!("{number:o}"),
                b'x' => format!("{number:x}"),
                b'X' => format!("{number:X}"),
                _ => number.to_string(),
            });
            let text = format!("{prefix}{digits}");
            shape.pad(text.as_bytes(), shape.precision.is_none(), out);
        }
        Some(kind @ (b'e' | b'E' | b'f' | b'g' | b'G')) => {
            let number = arguments.number(index)?;
            if number.is_nan() {
                shape.pad(number::fixed(number, 0).as_bytes(), false, out);
                return Ok(());
            }
            let digits = shape.precision.unwrap_or(6);
            let text = match kind {
                b'f' => number::fixed(number.abs(), digits),
                b'e' | b'E' => number::scientific(number.abs(), digits),
                _ => number::general(number.abs(), digits, shape.is_alternate),
            };
            let mut text = shape.signed(number.is_sign_negative(), &text);
            if kind.is_ascii_uppercase() {
                text.make_ascii_uppercase();
            }
            shape.pad(text.as_bytes(), number.is_finite(), out);
        }
        Some(b'q') => quote(&arguments.text(index)?, out),
        Some(b's') => {
            let text = arguments.text(index)?;
            let len = shape
                .precision
                .map_or(text.len(), |most| most.min(text.len()));
            shape.pad(&text[..len], false, out);
        }
        other => {
            let option = other.map_or(String::new(), |byte| char::from(byte).to_string());
            return Err(format!("invalid option '%{option}' to 'format'").into());
        }
    }
    Ok(())
}

/// Converts a possibly negative number to an unsigned integer, as a C cast does.
fn unsigned(number: f64) -> u64 {
    match number < 0.0 {
        true => (number as i64).cast_unsigned(),
        false => number as u64,
    }
}

/// Appends a string as a quoted Lua literal (`%q`).
fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text {
        match byte {
            b'"' | b'\\' | b'\n' => out.extend([b'\\', *byte]),
            b'\r' => out.extend(b"\\r"),
            0 => out.extend(b"\\000"),
            _ => out.push(*byte),
        }
    }
    out.push(b'"');
}
