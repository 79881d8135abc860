//! One field of a schema: its arguments in FT.CREATE, and its entry in FT.INFO.
//!
//! RedisVL rebuilds its schema from that entry and compares it with its own, so the entry repeats every flag,
//! also one without effect here.

use kvorum_vectors::{Algorithm, ElementType, Metric, Space};

use super::Identifier;
use crate::error::{Error, Result};
use crate::report::Report;
use crate::syntax::{ArgCursor, Grammar, bad_arguments, name_of, named};
use crate::text::lowercase;

const TYPES: &[(&str, FieldType)] = &[
    ("TEXT", FieldType::Text),
    ("TAG", FieldType::Tag),
    ("NUMERIC", FieldType::Numeric),
    ("GEO", FieldType::Geo),
    ("VECTOR", FieldType::Vector),
];
const FLAGS: &[(&str, Flag)] = &[
    ("CASESENSITIVE", Flag::CaseSensitive),
    ("SORTABLE", Flag::Sortable),
    ("UNF", Flag::Unnormalized),
    ("NOSTEM", Flag::NoStem),
    ("NOINDEX", Flag::NoIndex),
    ("WITHSUFFIXTRIE", Flag::SuffixTrie),
    ("INDEXEMPTY", Flag::IndexEmpty),
    ("INDEXMISSING", Flag::IndexMissing),
];
/// The vector algorithms, and whether each uses a graph.
const ALGORITHMS: &[(&str, bool)] = &[("FLAT", false), ("HNSW", true)];
const ELEMENT_TYPES: &[(&str, ElementType)] = &[
    ("FLOAT16", ElementType::Float16),
    ("BFLOAT16", ElementType::BFloat16),
    ("FLOAT32", ElementType::Float32),
    ("FLOAT64", ElementType::Float64),
    ("INT8", ElementType::Int8),
    ("UINT8", ElementType::Uint8),
];
const METRICS: &[(&str, Metric)] = &[
    ("COSINE", Metric::Cosine),
    ("L2", Metric::L2),
    ("IP", Metric::InnerProduct),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum FieldType {
    Text,
    Tag,
    Numeric,
    Geo,
    Vector,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flag {
    CaseSensitive,
    Sortable,
    Unnormalized,
    NoStem,
    NoIndex,
    SuffixTrie,
    IndexEmpty,
    IndexMissing,
}

#[derive(Clone, Debug)]
pub(crate) struct Field {
    identifier: Identifier,
    name: Vec<u8>,
    kind: FieldType,
    /// One bit for each [`Flag`].
    flags: u8,
    weight: f64,
    /// The byte that splits a value into tags. JSON has none by default.
    separator: Option<u8>,
    vector: Option<VectorOptions>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct VectorOptions {
    pub(crate) space: Space,
    pub(crate) algorithm: Algorithm,
    pub(crate) ef_runtime: usize,
    pub(crate) epsilon: f64,
    m: usize,
    ef_construction: usize,
}

impl FieldType {
    pub(crate) fn name(self) -> &'static str {
        name_of(TYPES, &self)
    }
}

impl Field {
    pub(super) fn parse(identifier: Identifier, args: &mut ArgCursor<'_>) -> Result<Self> {
        let name = args.optional("AS")?.unwrap_or(&identifier.text).to_vec();
        let kind = args
            .next()
            .ok_or_else(|| Error::about("No type for the field", &name))?;
        let kind = named(TYPES, "field type", kind)?;
        let vector = (kind == FieldType::Vector)
            .then(|| VectorOptions::parse(args))
            .transpose()?;
        let separator = identifier.path.is_none().then_some(b',');
        let mut field = Self {
            identifier,
            name,
            kind,
            flags: 0,
            weight: 1.0,
            separator,
            vector,
        };
        while field.parse_option(args)? {}
        Ok(field)
    }

    pub(crate) fn identifier(&self) -> &Identifier {
        &self.identifier
    }

    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    pub(crate) fn kind(&self) -> FieldType {
        self.kind
    }

    pub(crate) fn has(&self, flag: Flag) -> bool {
        self.flags & (1 << flag as u8) != 0
    }

    pub(crate) fn weight(&self) -> f64 {
        self.weight
    }

    pub(crate) fn vector(&self) -> Option<VectorOptions> {
        self.vector
    }

    pub(crate) fn sorts_in_lower_case(&self) -> bool {
        let keeps_case = self.has(Flag::Unnormalized) || self.has(Flag::CaseSensitive);
        self.has(Flag::Sortable) && !keeps_case && self.identifier.path.is_none()
    }

    /// The tags in a value, as they are indexed.
    pub(crate) fn tags(&self, value: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let tags = value
            .split(|byte| Some(*byte) == self.separator)
            .map(<[u8]>::trim_ascii);
        tags.filter(|tag| !tag.is_empty() || self.has(Flag::IndexEmpty))
            .map(|tag| self.fold_case(tag))
    }

    pub(crate) fn fold_case(&self, tag: &[u8]) -> Vec<u8> {
        if self.has(Flag::CaseSensitive) {
            tag.to_vec()
        } else {
            lowercase(tag)
        }
    }

    pub(super) fn report(&self) -> Report {
        let mut entries = vec![
            ("identifier", Report::text(&self.identifier.text)),
            ("attribute", Report::text(&self.name)),
            ("type", Report::text(self.kind.name())),
        ];
        match self.kind {
            FieldType::Text => entries.push(("WEIGHT", Report::Double(self.weight))),
            FieldType::Tag => entries.push(("SEPARATOR", Report::text(self.separator.as_slice()))),
            _ => entries.extend(self.vector.iter().flat_map(VectorOptions::report)),
        }
        // Redis also lists UNF where the field's other options imply it.
        let implies_unf = self.has(Flag::Sortable)
            && (self.kind == FieldType::Numeric
                || self.has(Flag::CaseSensitive)
                || self.identifier.path.is_some());
        let flags = (FLAGS.iter())
            .filter(|(_, flag)| self.has(*flag) || *flag == Flag::Unnormalized && implies_unf);
        Report::Flagged(entries, flags.map(|(name, _)| *name).collect())
    }

    fn flag_named(&self, word: &[u8]) -> Option<Flag> {
        named(FLAGS, "flag", word).ok().filter(|flag| match flag {
            Flag::CaseSensitive => self.kind == FieldType::Tag,
            Flag::NoStem => self.kind == FieldType::Text,
            Flag::SuffixTrie | Flag::IndexEmpty => {
                matches!(self.kind, FieldType::Text | FieldType::Tag)
            }
            Flag::Sortable | Flag::Unnormalized | Flag::NoIndex => self.kind != FieldType::Vector,
            Flag::IndexMissing => true,
        })
    }

    /// Parses one option of the field. Returns `false` if the next argument begins another field instead.
    pub(super) fn parse_option(&mut self, args: &mut ArgCursor<'_>) -> Result<bool> {
        if let Some(flag) = args.peek().and_then(|word| self.flag_named(word)) {
            args.next();
            self.flags |= 1 << flag as u8;
        } else if begins_field(*args) {
            return Ok(false);
        } else if self.kind == FieldType::Text && args.accept("WEIGHT") {
            self.weight = args.magnitude_of("WEIGHT")?;
        } else if self.kind == FieldType::Tag && args.accept("SEPARATOR") {
            let [separator] = args.value_of("SEPARATOR")? else {
                return Err(bad_arguments("SEPARATOR: it must be a single character"));
            };
            self.separator = Some(*separator);
        } else if args.accept("PHONETIC") {
            return Err(Error::unsupported("argument", "PHONETIC"));
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

impl VectorOptions {
    fn parse(args: &mut ArgCursor<'_>) -> Result<Self> {
        let has_graph = named(ALGORITHMS, "vector algorithm", args.value_of("VECTOR")?)?;
        let mut args = args.counted("VECTOR")?;
        let (mut element_type, mut dimensions, mut metric) = (None, None, None);
        let (mut m, mut ef_construction, mut ef_runtime, mut epsilon) = (16, 200, 10, 0.01);
        while let Some(option) = args.option() {
            match option.as_str() {
                "TYPE" => {
                    element_type = Some(named(ELEMENT_TYPES, &option, args.value_of(&option)?)?);
                }
                "DIM" => dimensions = Some(args.integer_of(&option)?),
                "DISTANCE_METRIC" => {
                    metric = Some(named(METRICS, &option, args.value_of(&option)?)?);
                }
                "M" if has_graph => m = args.integer_of(&option)?,
                "EF_CONSTRUCTION" if has_graph => ef_construction = args.integer_of(&option)?,
                "EF_RUNTIME" if has_graph => ef_runtime = args.integer_of(&option)?,
                "EPSILON" if has_graph => epsilon = args.magnitude_of(&option)?,
                // Ignore these attributes, which only tune memory allocation in Redis.
                "INITIAL_CAP" | "BLOCK_SIZE" => _ = args.integer_of::<u64>(&option)?,
                _ => return Err(Error::unsupported("vector attribute", option)),
            }
        }
        let (Some(element_type), Some(dimensions), Some(metric)) =
            (element_type, dimensions, metric)
        else {
            return Err(bad_arguments(
                "VECTOR: it needs TYPE, DIM and DISTANCE_METRIC",
            ));
        };
        let space = Space::new(element_type, dimensions, metric).map_err(Error::new)?;
        let algorithm = match has_graph {
            true => Algorithm::hnsw(m, ef_construction).map_err(Error::new)?,
            false => Algorithm::FLAT,
        };
        Ok(Self {
            space,
            algorithm,
            ef_runtime,
            epsilon,
            m,
            ef_construction,
        })
    }

    pub(crate) fn has_graph(&self) -> bool {
        self.algorithm != Algorithm::FLAT
    }

    fn report(&self) -> Vec<(&'static str, Report)> {
        let mut entries = vec![
            (
                "algorithm",
                Report::text(name_of(ALGORITHMS, &self.has_graph())),
            ),
            (
                "data_type",
                Report::text(name_of(ELEMENT_TYPES, &self.space.element_type())),
            ),
            ("dim", Report::Count(self.space.dimensions() as u64)),
            (
                "distance_metric",
                Report::text(name_of(METRICS, &self.space.metric())),
            ),
        ];
        if self.has_graph() {
            let counts = [
                ("M", self.m),
                ("ef_construction", self.ef_construction),
                ("ef_runtime", self.ef_runtime),
            ];
            entries.extend(counts.map(|(name, count)| (name, Report::Count(count as u64))));
        }
        entries
    }
}

/// Distinguishes a field like `weight NUMERIC` from an option like `WEIGHT 2`.
fn begins_field(mut args: ArgCursor<'_>) -> bool {
    args.next();
    args.accept("AS") || TYPES.iter().any(|(name, _)| args.accept(name))
}
