//! The columns of a row: their names, and where their values come from.
//!
//! Names are resolved to positions while a request is parsed. A field of the schema is loaded as soon as a
//! step names it. A column that no step reads is *deferred*: a shard loads it only for rows that it sends.

use crate::definition::{Definition, FieldId, Identifier};
use crate::error::{Error, Result, check_limit};
use crate::limits::COLUMNS_MAX;

#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// An APPLY step, a GROUPBY or the fusion of FT.HYBRID computes the value.
    Computed,
    Key,
    Score,
    /// The distance from one of the query's vectors.
    Distance(usize),
    /// A field of the schema; a number if the field is numeric.
    Field(FieldId),
    /// Like `Field`, but in lower case if the field sorts case-insensitively.
    SortKey(FieldId),
    /// The list of a field's indexed tags.
    Tags(FieldId),
    /// For FT.SPELLCHECK: the document's words that resemble misspelled ones, as encoded `NearWord`s.
    NearWords,
    /// A hash field or a JSON path, as text.
    Stored(Identifier),
    /// The whole document, as a list of alternating names and values.
    Everything,
}

#[derive(Clone, Debug)]
pub(crate) struct Column {
    pub(crate) name: Vec<u8>,
    pub(crate) source: Source,
    /// Whether the client gets the column.
    pub(crate) is_shown: bool,
    is_read: bool,
}

impl Column {
    pub(crate) fn is_deferred(&self) -> bool {
        !self.is_read
            && matches!(
                self.source,
                Source::Field(_) | Source::Stored(_) | Source::Everything
            )
    }

    /// Returns the field, if this is the hidden column that holds the SORTBY value of FT.SEARCH.
    pub(crate) fn search_order(&self) -> Option<FieldId> {
        match self.source {
            Source::SortKey(field) if self.name.is_empty() => Some(field),
            _ => None,
        }
    }
}

/// The columns of a result table, in which each row is a document or, after a GROUPBY, a group.
#[derive(Debug)]
pub(crate) struct Columns<'a> {
    list: Vec<Column>,
    /// The schema from which fields are loaded. `None` after GROUPBY, when nothing can be loaded.
    definition: Option<&'a Definition>,
}

impl<'a> Columns<'a> {
    pub(super) fn new(definition: Option<&'a Definition>) -> Self {
        Self {
            list: Vec::new(),
            definition,
        }
    }

    /// Adds a column that the pipeline reads but the client does not get, and returns its position.
    pub(crate) fn add_hidden(&mut self, name: &[u8], source: Source) -> Result<usize> {
        self.list.push(Column {
            name: name.to_vec(),
            source,
            is_shown: false,
            is_read: true,
        });
        check_limit(self.list.len(), COLUMNS_MAX, "properties")?;
        Identifier::check_work(self.list.iter().filter_map(|column| match &column.source {
            Source::Stored(identifier) => Some(identifier),
            _ => None,
        }))?;
        Ok(self.list.len() - 1)
    }

    /// Adds a column that the client gets, in place of any earlier one of that name.
    pub(crate) fn add(&mut self, name: &[u8], source: Source) -> Result<usize> {
        if let Some(earlier) = self.position(name) {
            self.list[earlier].is_shown = false;
        }
        let at = self.add_hidden(name, source)?;
        (self.list[at].is_shown, self.list[at].is_read) = (true, false);
        Ok(at)
    }

    pub(crate) fn show(&mut self, column: usize) {
        self.list[column].is_shown = true;
    }

    pub(crate) fn position(&self, name: &[u8]) -> Option<usize> {
        self.list.iter().rposition(|column| column.name == name)
    }

    pub(super) fn load(&mut self, name: &[u8], alias: &[u8]) -> Result<usize> {
        let definition = self.schema()?;
        let source = match (name, definition.field_named(name)) {
            (b"__key", _) => Source::Key,
            (_, Some(field)) => Source::Field(field),
            (_, None) => Source::Stored(definition.identifier(name)?),
        };
        self.add(alias, source)
    }

    pub(crate) fn load_all(&mut self) -> Result<()> {
        self.schema()?;
        // `LOAD *` must show the original text of fields that were lower-cased for sorting. Load those fields
        // into new columns, since earlier pipeline steps still read the lower-cased columns.
        for at in 0..self.list.len() {
            if let Source::SortKey(field) = self.list[at].source
                && self.list[at].is_shown
            {
                self.add(&self.list[at].name.clone(), Source::Field(field))?;
            }
        }
        self.add(b"*", Source::Everything).map(drop)
    }

    /// Returns the position of a column that LOAD can reuse. A lower-cased sort key is not reusable.
    pub(super) fn loaded(&self, name: &[u8]) -> Option<usize> {
        (self.position(name)).filter(|at| !matches!(self.list[*at].source, Source::SortKey(_)))
    }

    /// Returns the position of a column that a step reads, and loads the property if necessary.
    pub(crate) fn resolve(&mut self, property: &[u8]) -> Result<usize> {
        let name = property_name(property);
        let can_load = |definition: &Definition| {
            name == b"__key"
                || definition.field_named(name).is_some()
                || self.position(b"*").is_some()
        };
        let at = match self.position(name) {
            Some(at) => at,
            None if self.definition.is_some_and(can_load) => self.load_implicitly(name)?,
            None => return Err(unknown_property(name)),
        };
        self.list[at].is_read = true;
        Ok(at)
    }

    pub(super) fn into_list(self) -> Vec<Column> {
        self.list
    }

    /// Loads a field that a pipeline step uses without LOAD. As in Redis, the value is lower-cased if the
    /// field sorts case-insensitively.
    fn load_implicitly(&mut self, name: &[u8]) -> Result<usize> {
        let (at, fields) = (self.load(name, name)?, self.schema()?.fields());
        if let Source::Field(field) = self.list[at].source
            && fields[field].sorts_in_lower_case()
            && self.position(b"*").is_none()
        {
            self.list[at].source = Source::SortKey(field);
        }
        Ok(at)
    }

    fn schema(&self) -> Result<&'a Definition> {
        self.definition
            .ok_or_else(|| Error::new("LOAD cannot follow GROUPBY"))
    }
}

pub(crate) fn property_name(property: &[u8]) -> &[u8] {
    property.strip_prefix(b"@").unwrap_or(property)
}

pub(crate) fn unknown_property(name: &[u8]) -> Error {
    Error::about("Property not loaded nor in schema:", name)
}
