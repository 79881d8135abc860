//! Turns a reply of Redis to FT.INFO back into the arguments of FT.CREATE.
//!
//! Options that kvorum lacks are passed on too, so that the parser refuses them by name.

use kvorum_resp::answer::{Element, Elements};

use crate::error::{Error, Result};
use crate::limits::DEPTH_MAX;

/// Entries of FT.INFO's `index_definition` that Redis lists even if FT.CREATE did not set them.
const DEFAULTS: &[(&[u8], &[u8])] = &[
    (b"language_field", b"__language"),
    (b"score_field", b"__score"),
    (b"payload_field", b"__payload"),
];

enum Reply {
    Word(Vec<u8>),
    List(Vec<Reply>),
}

impl Reply {
    fn read(elements: &mut Elements<'_>, depth: usize) -> Option<Self> {
        Some(match elements.element()? {
            Element::Text(text) => Self::Word(text.to_vec()),
            Element::Integer(integer) => Self::Word(integer.to_string().into()),
            Element::Array(len) if depth < DEPTH_MAX => Self::List(
                (0..len)
                    .map(|_| Self::read(elements, depth + 1))
                    .collect::<Option<_>>()?,
            ),
            Element::Null | Element::Other => Self::Word(Vec::new()),
            Element::Array(_) | Element::Error(_) => return None,
        })
    }

    fn word(&self) -> Option<Vec<u8>> {
        match self {
            Self::Word(word) => Some(word.clone()),
            Self::List(_) => None,
        }
    }

    fn items(&self) -> &[Self] {
        match self {
            Self::Word(_) => &[],
            Self::List(items) => items,
        }
    }

    fn words(&self) -> Option<Vec<Vec<u8>>> {
        self.items().iter().map(Self::word).collect()
    }

    fn entries(&self) -> impl Iterator<Item = (Vec<u8>, &Self)> {
        self.items()
            .as_chunks()
            .0
            .iter()
            .filter_map(|[name, value]| Some((name.word()?, value)))
    }

    fn get(&self, name: &str) -> Option<&Self> {
        self.entries()
            .find_map(|(other, value)| (other == name.as_bytes()).then_some(value))
    }
}

pub(super) fn args_of_info(reply: &[u8]) -> Result<Vec<Vec<u8>>> {
    let words = Reply::read(&mut Elements::new(reply), 0).and_then(|info| index_args(&info));
    words.ok_or_else(|| Error::new("The reply to FT.INFO does not describe a whole index"))
}

fn index_args(info: &Reply) -> Option<Vec<Vec<u8>>> {
    let mut words = vec![info.get("index_name")?.word()?];
    for (name, value) in info.get("index_definition")?.entries() {
        match &name[..] {
            b"key_type" => words.extend(["ON".into(), value.word()?]),
            b"prefixes" => words.extend(counted(b"PREFIX", value.words()?)),
            // This option only speeds up the query `*` in Redis, so ignore it.
            b"indexes_all" => {}
            name if DEFAULTS.contains(&(name, &value.word()?)) => {}
            name => words.extend([
                name.strip_prefix(b"default_")
                    .unwrap_or(name)
                    .to_ascii_uppercase(),
                value.word()?,
            ]),
        }
    }
    words.extend(info.get("index_options")?.words()?);
    if let Some(stopwords) = info.get("stopwords_list") {
        words.extend(counted(b"STOPWORDS", stopwords.words()?));
    }
    words.push("SCHEMA".into());
    for attribute in info.get("attributes")?.items() {
        words.extend(field_args(&attribute.words()?)?);
    }
    Some(words)
}

fn field_args(attribute: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
    let ([_, identifier, _, name, _, kind], options) = attribute.split_first_chunk()?;
    let mut words = vec![identifier.clone(), "AS".into(), name.clone(), kind.clone()];
    match options {
        [_, algorithm, options @ ..] if kind == b"VECTOR" => {
            let (pairs, flag) = options.as_chunks();
            let pairs = pairs.iter().flat_map(|[name, value]| {
                [
                    name.strip_prefix(b"data_")
                        .unwrap_or(name)
                        .to_ascii_uppercase(),
                    value.clone(),
                ]
            });
            words.extend(counted(algorithm, pairs.collect()));
            words.extend_from_slice(flag);
        }
        // A tag in JSON has an empty separator unless one was set.
        [_, separator, flags @ ..] if separator.is_empty() => words.extend_from_slice(flags),
        options => words.extend_from_slice(options),
    }
    Some(words)
}

fn counted(keyword: &[u8], words: Vec<Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
    [keyword.to_vec(), words.len().to_string().into()]
        .into_iter()
        .chain(words)
}
