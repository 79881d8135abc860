//! What came after Redis 8.8 and Valkey 9.1, and what may still come.

use kvorum_rdb::{
    EXPIRING_SET, Error, Item, Part, Reader, is_early_payload, is_payload, open_payload, read_value,
};

/// The end of a file without a checksum.
const END: &[u8] = b"\xff\0\0\0\0\0\0\0\0";
/// The template 7, with the fields `a` and `12`.
const TEMPLATE: &[u8] = b"\xf2\x07\x02\x01a\xc0\x0c";
const EARLIEST: &[u8] = b"\x09\0\0\0\0\0\0\0";

/// A string with a listpack of these short words. One digit becomes an integer.
fn listpack(words: &str) -> Vec<u8> {
    let element = |word: &str| match word.as_bytes() {
        [digit @ b'0'..=b'9'] => vec![digit - b'0', 1],
        text => [&[0x80 | text.len() as u8], text, &[text.len() as u8 + 1]].concat(),
    };
    let elements = Vec::from_iter(words.split(' ').flat_map(element));
    let (len, count) = (elements.len() as u8 + 7, words.split(' ').count() as u8);
    [&[len, len, 0, 0, 0, count, 0], &elements[..], b"\xff"].concat()
}

fn shown(part: Part<'_>) -> String {
    match part {
        Part::Text(text) => text.escape_ascii().to_string(),
        Part::Field(field, value, None) => {
            format!("{}={}", field.escape_ascii(), value.escape_ascii())
        }
        Part::Foreign(name) => format!("<{name}>"),
        _ => format!("{part:?}"),
    }
}

/// The names and parts of a file's keys. Each value is read apart from the reader, as a large one is.
fn keys_in(pieces: &[&[u8]]) -> Result<String, Error> {
    let file = [&pieces.concat(), END].concat();
    let (mut reader, mut words) = (Reader::new(&file[..])?, Vec::new());
    while let Some(Item::Key(key)) = reader.item()? {
        let name = key.name.expect("a name").escape_ascii().to_string();
        words.push(name + if key.is_blessed { "!:" } else { ":" });
        read_value(&file[reader.offset() as usize..], &key.encoding, |part| {
            words.push(shown(part));
            Ok::<(), Error>(())
        })?;
    }
    Ok(words.join(" "))
}

fn payload(version: u8, pieces: &[&[u8]]) -> Vec<u8> {
    [&pieces.concat()[..], &[version], &[0; 9]].concat()
}

fn value_in(payload: &[u8]) -> Result<String, Error> {
    let ((encoding, value), mut words) = (open_payload(payload)?, Vec::new());
    read_value(value, &encoding, |part| {
        words.push(shown(part));
        Ok::<(), Error>(())
    })?;
    Ok(words.join(" "))
}

#[test]
fn a_newer_version_alone_refuses_nothing() {
    for header in [
        "REDIS0015",
        "REDIS0017",
        "REDIS0079",
        "VALKEY081",
        "VALKEY999",
    ] {
        let keys = keys_in(&[header.as_bytes(), b"\0\x01k\x01v"]);
        assert_eq!(keys.expect(header), "k: v");
    }
    for version in [14, 15, 17, 79, 80, 81, 255] {
        let unchecked = payload(version, &[b"\0\x01v"]);
        assert_eq!(value_in(&unchecked).expect("a value"), "v");
        assert!(is_payload(&unchecked) && !is_early_payload(&unchecked));
    }
    assert!(!is_payload(&[0; 20]));
    assert!(!is_payload(b"\0\x01v\x11\0checksum"));
}

#[test]
fn a_version_selects_the_meaning_of_a_type() {
    let of_redis = keys_in(&[b"REDIS0020\x16\x01k\x01\0\x01a\x01b"]);
    let of_valkey = keys_in(&[b"VALKEY090\x16\x01k\x01\x01a\x01b", &[0xff; 8]]);
    assert_eq!(
        [of_redis.expect("read"), of_valkey.expect("read")],
        ["k: a=b"; 2]
    );
    for version in [14, 80, 81] {
        let template = payload(version, &[b"\x1f\x01\x01\x01a\x01b"]);
        assert!(matches!(
            value_in(&template),
            Err(Error::UnknownType(_, 31))
        ));
    }
}

#[test]
fn hashes_get_their_fields_from_templates() {
    let (values, fields) = (listpack("7 x 5"), listpack("a 12"));
    let keys = keys_in(&[
        b"REDIS0015",
        TEMPLATE,
        b"\x1e\x01p",
        &values,
        b"\x20\x01q\x07\x01y\0",
    ]);
    assert_eq!(keys.expect("read"), "p: a=x 12=5 q: a=y 12=");
    for names in [&[b"\0", &fields[..]].concat()[..], b"\x01\x02\x01a\x0212"] {
        for (code, values) in [(29, &values[..]), (31, b"\x01x\xc0\x05")] {
            let value = value_in(&payload(15, &[&[code], names, values]));
            assert_eq!(value.expect("read"), "a=x 12=5");
        }
    }
}

#[test]
fn a_hash_must_fit_its_template() {
    for values in ["7 x", "7 x y z", "8 x y", "id x y"] {
        let keys = keys_in(&[b"REDIS0015", TEMPLATE, b"\x1e\x01p", &listpack(values)]);
        assert!(matches!(keys, Err(Error::Damaged(..))), "{values}");
    }
    for other in [TEMPLATE, b"\xf2\x08\0"] {
        let keys = keys_in(&[b"REDIS0015", TEMPLATE, other]);
        assert!(matches!(keys, Err(Error::Damaged(..))));
    }
    let without_file = value_in(&payload(15, &[b"\x20\x07\x01x"]));
    assert!(matches!(without_file, Err(Error::UnknownType(..))));
}

#[test]
fn templates_have_a_limit() {
    // A field of a megabyte, compressed.
    let copies = b"\xe0\xff\0".repeat(4000);
    let field = [b"\xc3\x6e\xe2\x80\0\x10\x1d\x01\0x", &copies[..]].concat();
    let file_of = |count| {
        let template = |id| [&[0xf2, 0x40, id, 1], &field[..]].concat();
        keys_in(&[b"REDIS0015", &Vec::from_iter((0..count).flat_map(template))])
    };
    file_of(2).expect("read");
    assert!(matches!(file_of(100), Err(Error::Templates)));
}

#[test]
fn a_set_is_foreign_only_while_a_member_expires() {
    for (end, b) in [(0, "b"), (1, &format!("<{EXPIRING_SET}>"))] {
        let packed = listpack(&format!("b {end} a 0"));
        let keys = keys_in(&[
            b"REDIS0017\x22\x01p",
            EARLIEST,
            &packed,
            b"\x23\x01q",
            EARLIEST,
            &[2, end],
            b"\x01b\0\x01a",
        ]);
        assert_eq!(keys.expect("read"), format!("p: {b} a q: {b} a"));
    }
}

#[test]
fn what_kvorum_lacks_is_named_and_passed_over() {
    let keys = keys_in(&[b"REDIS0017\x21\x01b\x09\x03xyz\xf1\0\x01k\x01v\0\x01l\x01w"]);
    assert_eq!(keys.expect("read"), "b: <bitmap> k!: v l: w");
    let keys = keys_in(&[b"VALKEY081\x17\x01p\x01\x02/a\x02\x01f\x011\x01g\x012\0\x01k\x01v"]);
    assert_eq!(keys.expect("read"), "p: <pathhash> k: v");
}

#[test]
fn what_is_unknown_stops_the_reader_and_is_named() {
    let cases: [(&[u8], &str); 5] = [
        (
            b"REDIS0018\xfe\x03\x30\x04mine",
            "type 48 of the key mine (database 3)",
        ),
        (b"VALKEY082\x1b\x04mine", "type 27 of the key mine"),
        (b"REDIS0018\xf0", "code 240 before byte 10"),
        (b"VALKEY081\xf2*1\r\n", "code 242"),
        (b"VCS\x01\x01\0\x01", "rdbcompression yes"),
    ];
    for (file, wanted) in cases {
        let said = keys_in(&[file]).expect_err(wanted).to_string();
        assert!(said.contains(wanted), "{said}");
    }
}
