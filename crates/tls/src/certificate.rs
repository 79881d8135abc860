//! Parses the certificate fields that rustls does not expose: validity, common name and key (RFC 5280, 4.1).

use std::time::Duration;

use yasna::tags::{TAG_IA5STRING, TAG_PRINTABLESTRING, TAG_UTCTIME, TAG_UTF8STRING};
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

/// The type of the attribute `commonName`.
const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];

/// The parsed fields of a certificate. Nothing here is verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    /// The start of the validity period, in Unix time.
    pub(crate) start_seconds: u64,
    pub(crate) expiry_seconds: u64,
    /// The subject's common name; `None` if it has none, or several.
    pub(crate) common_name: Option<String>,
    /// The `subjectPublicKeyInfo`, in DER.
    pub(crate) public_key: Vec<u8>,
}

impl Facts {
    pub(crate) fn of(der: &[u8]) -> Option<Self> {
        let certificate = |parts: &mut BERReaderSeq<'_, '_>| {
            let facts = parts.next().read_sequence(signed_part)?;
            skip_rest(parts)?;
            Ok(facts)
        };
        yasna::parse_der(der, |reader| reader.read_sequence(certificate)).ok()
    }
}

fn signed_part(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Facts> {
    fields.read_optional(|version| version.read_tagged(Tag::context(0), |it| it.read_der()))?;
    for _ in ["serial number", "algorithm", "issuer"] {
        fields.next().read_der()?;
    }
    let (start_seconds, expiry_seconds) = (fields.next())
        .read_sequence(|times| Ok((seconds(times.next())?, seconds(times.next())?)))?;
    let mut names = common_names(fields.next())?;
    let public_key = fields.next().read_der()?;
    skip_rest(fields)?;
    Ok(Facts {
        public_key,
        start_seconds,
        expiry_seconds,
        common_name: names.pop().filter(|_| names.is_empty()).flatten(),
    })
}

fn seconds(time: BERReader<'_, '_>) -> ASN1Result<u64> {
    let seconds = match time.lookahead_tag()? == TAG_UTCTIME {
        true => time.read_utctime()?.datetime().unix_timestamp(),
        false => time.read_generalized_time()?.datetime().unix_timestamp(),
    };
    Ok(u64::try_from(seconds).unwrap_or(0))
}

/// Returns all common names of a subject, with `None` for one that is not UTF-8.
fn common_names(subject: BERReader<'_, '_>) -> ASN1Result<Vec<Option<String>>> {
    let mut names = Vec::new();
    let mut attribute = |pair: &mut BERReaderSeq<'_, '_>| {
        let (kind, value) = (pair.next().read_oid()?, pair.next().read_tagged_der()?);
        if kind.components()[..] == COMMON_NAME {
            let is_text =
                [TAG_UTF8STRING, TAG_PRINTABLESTRING, TAG_IA5STRING].contains(&value.tag());
            let text = String::from_utf8(value.value().to_vec()).ok();
            names.push(text.filter(|_| is_text));
        }
        Ok(())
    };
    subject.read_sequence_of(|set| set.read_set_of(|pair| pair.read_sequence(&mut attribute)))?;
    Ok(names)
}

fn skip_rest(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while fields.read_optional(|field| field.read_der())?.is_some() {}
    Ok(())
}

/// Formats a Unix time for people, up to the year 9999 as in certificates.
pub(crate) fn moment(seconds: u64) -> String {
    const LAST: u64 = 253_402_300_799;
    let time = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds.min(LAST));
    format!(
        "{} {:02}:{:02} UTC",
        time.date(),
        time.hour(),
        time.minute()
    )
}
