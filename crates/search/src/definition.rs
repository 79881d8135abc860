//! The definition of an index: which keys are its documents, and which of their fields it reads.
//!
//! A definition is stored as the arguments of its FT.CREATE, and FT.ALTER appends to them. So there is no
//! second format, but every later release must accept all arguments that this one accepts.

mod field;
mod import;

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_json::Path;
use kvorum_keyspace::collection::Kind;

use crate::error::{Error, Result, check_limit};
use crate::lexicon::Synonyms;
use crate::limits::{DEFINITION_BYTES_MAX, FIELDS_MAX, PATH_UNITS_MAX};
use crate::pipeline::Filter;
use crate::report::Report;
use crate::syntax::{ArgCursor, Grammar, bad_arguments, name_of, named, slices};
use crate::text::{Language, STOPWORDS, lowercase};
pub(crate) use field::{Field, FieldType, Flag, VectorOptions};

const KINDS: &[(&str, Kind)] = &[("HASH", Kind::Hash), ("JSON", Kind::Json)];

/// The position of a field in its schema.
pub(crate) type FieldId = usize;

/// The hash field or JSON path that selects a value of a document.
#[derive(Clone, Debug)]
pub(crate) struct Identifier {
    pub(crate) text: Vec<u8>,
    /// The parsed JSON path; `None` in an index of hashes, or if `text` is not a JSON path.
    pub(crate) path: Option<Path>,
}

/// The definition of an index: the parsed and validated arguments of FT.CREATE.
#[derive(Clone, Debug)]
pub struct Definition {
    args: Vec<Vec<u8>>,
    kind: Kind,
    prefixes: Vec<Vec<u8>>,
    /// The text of FILTER. The next field is its parsed form, which depends on the schema.
    filter_text: Option<Vec<u8>>,
    filter: Option<Filter>,
    score: f64,
    language: Language,
    /// The stop words, or `None` for the default list.
    stopwords: Option<BTreeSet<Vec<u8>>>,
    /// The FT.CREATE options that only tune memory use in Redis. They are kept for FT.INFO to list.
    hints: BTreeSet<String>,
    fields: Vec<Field>,
    /// The groups of FT.SYNUPDATE. They affect only queries, and are not among `args`.
    synonyms: Arc<Synonyms>,
}

impl Definition {
    /// Parses the arguments of `FT.CREATE`, beginning with the name.
    pub fn parse(args: &[&[u8]]) -> Result<Self> {
        let bytes = args.iter().map(|word| word.len() + 1).sum();
        check_limit(bytes, DEFINITION_BYTES_MAX, "bytes in a definition")?;
        let mut definition = Self {
            args: args.iter().map(|word| word.to_vec()).collect(),
            kind: Kind::Hash,
            prefixes: Vec::new(),
            filter_text: None,
            filter: None,
            score: 1.0,
            language: Language::ENGLISH,
            stopwords: None,
            hints: BTreeSet::new(),
            fields: Vec::new(),
            synonyms: Arc::default(),
        };
        let mut args = ArgCursor::new(args);
        args.value_of("FT.CREATE")?;
        while !args.accept("SCHEMA") {
            definition.parse_option(&mut args)?;
        }
        if definition.prefixes.is_empty() {
            definition.prefixes.push(Vec::new());
        }
        definition.parse_fields(args)?;
        if let Some(text) = &definition.filter_text {
            definition.filter = Some(Filter::parse(text, &definition)?);
        }
        Ok(definition)
    }

    /// Applies the arguments after `FT.ALTER name`. The result needs a new [`Index`](crate::Index).
    pub fn altered(&self, args: &[&[u8]]) -> Result<Self> {
        let mut args = ArgCursor::new(args);
        if !args.accept("SCHEMA") {
            args.end()?;
        }
        args.expect("ADD")?;
        // An option right after ADD would modify the existing schema's last field, so refuse it.
        let mut last = self.fields.last().expect("a schema has a field").clone();
        if !args.has(1) || last.parse_option(&mut args)? {
            return Err(bad_arguments("ADD"));
        }
        let altered = Self::parse(&[&slices(&self.args), args.rest()].concat())?;
        Ok(Self {
            synonyms: Arc::clone(&self.synonyms),
            ..altered
        })
    }

    /// Replaces the synonyms. An existing [`Index`](crate::Index) stays valid.
    #[must_use]
    pub fn with_synonyms(self, synonyms: Synonyms) -> Self {
        Self {
            synonyms: synonyms.into(),
            ..self
        }
    }

    pub fn synonyms(&self) -> &Synonyms {
        &self.synonyms
    }

    /// Converts a RESP2 reply of Redis to FT.INFO into the arguments for [`Self::parse`].
    pub fn args_of_info(reply: &[u8]) -> Result<Vec<Vec<u8>>> {
        let words = import::args_of_info(reply)?;
        Ok(Self::parse(&slices(&words))?.args)
    }

    /// Returns the arguments that [`Self::parse`] turns into this definition.
    pub fn args(&self) -> &[Vec<u8>] {
        &self.args
    }

    pub fn name(&self) -> &[u8] {
        &self.args[0]
    }

    /// The prefixes of the keys. An index without PREFIX has the empty one.
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filter.as_ref()
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns the SCORE of FT.CREATE, by which every document's score is multiplied.
    pub(crate) fn score(&self) -> f64 {
        self.score
    }

    pub(crate) fn language(&self) -> Language {
        self.language
    }

    pub(crate) fn fields(&self) -> &[Field] {
        &self.fields
    }

    pub(crate) fn field_named(&self, name: &[u8]) -> Option<FieldId> {
        self.fields.iter().position(|field| field.name() == name)
    }

    pub(crate) fn is_stopword(&self, word: &[u8]) -> bool {
        match &self.stopwords {
            Some(stopwords) => stopwords.contains(word),
            None => STOPWORDS
                .binary_search_by_key(&word, |stopword| stopword.as_bytes())
                .is_ok(),
        }
    }

    /// Resolves a name in RETURN or LOAD to a hash field or JSON path. A name in the schema takes precedence.
    pub(crate) fn identifier(&self, name: &[u8]) -> Result<Identifier> {
        match self.field_named(name) {
            Some(field) => Ok(self.fields[field].identifier().clone()),
            None => Identifier::parse(name, self.kind == Kind::Json && name.starts_with(b"$")),
        }
    }

    /// The entries of FT.INFO from which clients rebuild the definition.
    pub(crate) fn report(&self) -> Vec<(&'static str, Report)> {
        let mut options = vec![
            ("key_type", Report::text(name_of(KINDS, &self.kind))),
            ("prefixes", Report::texts(&self.prefixes)),
        ];
        if let Some(text) = &self.filter_text {
            options.push(("filter", Report::text(text)));
        }
        if self.language != Language::ENGLISH {
            options.push(("default_language", Report::text(self.language.name())));
        }
        options.push(("default_score", Report::Double(self.score)));
        let mut entries = vec![
            ("index_name", Report::text(self.name())),
            ("index_options", Report::texts(&self.hints)),
            ("index_definition", Report::Map(options)),
            (
                "attributes",
                Report::List(self.fields.iter().map(Field::report).collect()),
            ),
        ];
        entries.extend(
            self.stopwords
                .iter()
                .map(|words| ("stopwords_list", Report::texts(words))),
        );
        entries
    }

    fn parse_option(&mut self, args: &mut ArgCursor<'_>) -> Result<()> {
        let option = args.option().ok_or_else(|| Error::new("No schema found"))?;
        match option.as_str() {
            "ON" => self.kind = named(KINDS, "key type", args.value_of(&option)?)?,
            "PREFIX" => self.prefixes.extend(
                args.counted(&option)?
                    .rest()
                    .iter()
                    .map(|word| word.to_vec()),
            ),
            "FILTER" => self.filter_text = Some(args.value_of(&option)?.to_vec()),
            "SCORE" => self.score = args.magnitude_of(&option)?,
            "LANGUAGE" => self.language = Language::parse(args.value_of(&option)?)?,
            "STOPWORDS" => {
                let stopwords = args.counted(&option)?.rest();
                self.stopwords = Some(stopwords.iter().map(|word| lowercase(word)).collect());
            }
            "MAXTEXTFIELDS" | "NOHL" | "NOOFFSETS" => _ = self.hints.insert(option),
            _ => return Err(Error::unsupported("argument", option)),
        }
        Ok(())
    }

    fn parse_fields(&mut self, mut args: ArgCursor<'_>) -> Result<()> {
        while self.fields.is_empty() || args.has(1) {
            let identifier = Identifier::parse(args.value_of("SCHEMA")?, self.kind == Kind::Json)?;
            let field = Field::parse(identifier, &mut args)?;
            if self.field_named(field.name()).is_some() {
                return Err(Error::about("Duplicate field in schema -", field.name()));
            }
            self.fields.push(field);
            check_limit(self.fields.len(), FIELDS_MAX, "fields")?;
            Identifier::check_work(self.fields.iter().map(Field::identifier))?;
        }
        Ok(())
    }
}

impl PartialEq for Definition {
    fn eq(&self, other: &Self) -> bool {
        self.args == other.args
    }
}

impl Eq for Definition {}

impl Identifier {
    fn parse(text: &[u8], is_path: bool) -> Result<Self> {
        let path = is_path.then(|| Path::parse(text)).transpose();
        Ok(Self {
            text: text.to_vec(),
            path: path.map_err(|_| Error::about("Invalid JSONPath", text))?,
        })
    }

    /// Fails if the JSON paths of these fields would together take too long to parse.
    pub(crate) fn check_work<'a>(identifiers: impl Iterator<Item = &'a Self>) -> Result<()> {
        let units = identifiers
            .flat_map(|identifier| &identifier.path)
            .map(Path::parse_units)
            .sum();
        check_limit(units, PATH_UNITS_MAX, "units of work to parse paths")
    }
}
