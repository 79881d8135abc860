//! Turns a document in CBOR (RFC 8949) into JSON text.
//!
//! Redis writes definite lengths, and arrays of numbers as typed arrays (RFC 8746) in little-endian order.
//! That standard lacks bfloat16, for which Redis has a tag of its own.

use half::{bf16, f16};

use crate::limits::{CHUNK_BYTES_MAX, DOCUMENT_DEPTH_MAX};

const BFLOAT16_ARRAY: u64 = 0x1_0000;

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    Malformed,
    /// The document is nested too deeply, or is too long.
    TooLarge,
}

pub(crate) fn to_json(cbor: &[u8]) -> Result<Vec<u8>, Failure> {
    let mut converter = Converter {
        rest: cbor,
        out: Vec::new(),
    };
    converter.value(0)?;
    converter
        .rest
        .is_empty()
        .then_some(converter.out)
        .ok_or(Failure::Malformed)
}

struct Converter<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Converter<'a> {
    fn take(&mut self, len: u64) -> Result<&'a [u8], Failure> {
        self.rest
            .split_off(..len as usize)
            .ok_or(Failure::Malformed)
    }

    /// Reads the major type, the additional information and the argument of the next item.
    fn head(&mut self) -> Result<(u8, u8, u64), Failure> {
        let first = self.take(1)?[0];
        let argument = match first & 31 {
            small @ ..24 => small.into(),
            size @ 24..28 => big_endian(self.take(1 << (size - 24))?.iter()),
            _ => return Err(Failure::Malformed),
        };
        Ok((first >> 5, first & 31, argument))
    }

    fn put(&mut self, text: &str) -> Result<(), Failure> {
        self.out.extend_from_slice(text.as_bytes());
        (self.out.len() as u64 <= CHUNK_BYTES_MAX)
            .then_some(())
            .ok_or(Failure::TooLarge)
    }

    fn value(&mut self, depth: usize) -> Result<(), Failure> {
        match self.head()? {
            (0, _, number) => self.put(&number.to_string()),
            (1, _, number) => self.put(&(-1 - i128::from(number)).to_string()),
            (3, _, len) => self.string(len),
            (4 | 5, ..) if depth == DOCUMENT_DEPTH_MAX => Err(Failure::TooLarge),
            (4, _, len) => self.list(["[", "]"], len, |all| all.value(depth + 1)),
            (5, _, len) => self.list(["{", "}"], len, |all| {
                all.value(depth + 1)?;
                all.put(":")?;
                all.value(depth + 1)
            }),
            (6, _, tag) => self.typed_array(tag),
            (7, word @ 20..=22, _) => self.put(["false", "true", "null"][usize::from(word - 20)]),
            // CBOR stores a double as a 16-bit or 32-bit float if that is exact, so widen it again.
            (7, 25, bits) => self.put(&format!("{:?}", f16::from_bits(bits as u16).to_f64())),
            (7, 26, bits) => self.put(&format!("{:?}", f64::from(f32::from_bits(bits as u32)))),
            (7, 27, bits) => self.put(&format!("{:?}", f64::from_bits(bits))),
            _ => Err(Failure::Malformed),
        }
    }

    fn list(
        &mut self,
        [opening, closing]: [&str; 2],
        len: u64,
        one: impl Fn(&mut Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.put(opening)?;
        for at in 0..len {
            self.put(if at == 0 { "" } else { "," })?;
            one(self)?;
        }
        self.put(closing)
    }

    fn string(&mut self, len: u64) -> Result<(), Failure> {
        self.put("\"")?;
        for byte in self.take(len)? {
            match byte {
                b'"' | b'\\' => self.out.extend([b'\\', *byte]),
                ..b' ' => self.put(&format!("\\u{byte:04x}"))?,
                _ => self.out.push(*byte),
            }
        }
        self.put("\"")
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), Failure> {
        let (width, spell): (u64, fn(u64) -> String) = match tag {
            64 | 68..=71 => (1 << (tag & 3), |bits| bits.to_string()),
            72 => (1, |bits| (bits as i8).to_string()),
            77 => (2, |bits| (bits as i16).to_string()),
            78 => (4, |bits| (bits as i32).to_string()),
            79 => (8, |bits| (bits as i64).to_string()),
            84 => (2, |bits| {
                format!("{:?}", f16::from_bits(bits as u16).to_f32())
            }),
            85 => (4, |bits| format!("{:?}", f32::from_bits(bits as u32))),
            86 => (8, |bits| format!("{:?}", f64::from_bits(bits))),
            BFLOAT16_ARRAY => (2, |bits| {
                format!("{:?}", bf16::from_bits(bits as u16).to_f32())
            }),
            _ => return Err(Failure::Malformed),
        };
        match self.head()? {
            (2, _, len) if len % width == 0 => self.list(["[", "]"], len / width, |all| {
                let bits = big_endian(all.take(width)?.iter().rev());
                all.put(&spell(bits))
            }),
            _ => Err(Failure::Malformed),
        }
    }
}

fn big_endian<'a>(bytes: impl Iterator<Item = &'a u8>) -> u64 {
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_and_typed_arrays_become_text() {
        let cases: [(&[u8], &str); 6] = [
            (
                b"\xa2\x61a\x83\xf4\xf5\xf6\x62\"\n\x38\x63",
                r#"{"a":[false,true,null],"\"\u000a":-100}"#,
            ),
            (
                b"\x82\x1b\xff\xff\xff\xff\xff\xff\xff\xff\xf9\x3c\x00",
                "[18446744073709551615,1.0]",
            ),
            (b"\xd8\x4d\x44\xff\xff\x00\x01", "[-1,256]"),
            (b"\xd8\x45\x44\xff\xff\x00\x01", "[65535,256]"),
            (b"\xd8\x55\x44\xcd\xcc\xcc\x3d", "[0.1]"),
            (b"\xda\x00\x01\x00\x00\x42\xc0\x3f", "[1.5]"),
        ];
        for (cbor, json) in cases {
            assert_eq!(to_json(cbor), Ok(json.into()));
            assert!((0..cbor.len()).all(|len| to_json(&cbor[..len]) == Err(Failure::Malformed)));
        }
        assert_eq!(to_json(&[0x81; 1000]), Err(Failure::TooLarge));
    }
}
