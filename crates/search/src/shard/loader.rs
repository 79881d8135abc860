//! Fills the columns of a matching document's row: from its record where possible, else from its key.

use std::cell::LazyCell;
use std::sync::Arc;

use crate::budget::Budget;
use crate::definition::{Definition, FieldId, FieldType};
use crate::error::{Result, check_limit};
use crate::markup::Markup;
use crate::pipeline::{Column, Source, check_memory};
use crate::query::{Matcher, Scorer, Statistics};
use crate::stored::Content;
use crate::text::lowercase;
use crate::value::{Row, Value};

/// Opens a key as it was when the search began.
pub(super) type Open<'a, 'v> = &'a dyn Fn(&[u8]) -> Option<Content<'v>>;

pub(super) struct Loader {
    definition: Arc<Definition>,
    columns: Vec<Column>,
    statistics: Statistics,
    loads_arrays: bool,
    pub(super) room_bytes: usize,
    markup: Option<Box<Markup>>,
}

impl Loader {
    pub(super) fn new(
        definition: Arc<Definition>,
        columns: Vec<Column>,
        statistics: Statistics,
        loads_arrays: bool,
        markup: Option<Markup>,
    ) -> Self {
        Self {
            definition,
            columns,
            statistics,
            loads_arrays,
            room_bytes: usize::MAX,
            markup: markup.map(Box::new),
        }
    }

    pub(super) fn check_room(&self, bytes: usize) -> Result<()> {
        check_limit(
            bytes,
            self.room_bytes,
            "bytes of results, for lack of free memory",
        )
    }

    pub(super) fn columns(&self) -> &[Column] {
        &self.columns
    }

    pub(super) fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    /// Fills a row with a document's key and the columns that the query's later stages read. Values that are
    /// only returned in the reply are loaded later.
    pub(super) fn fill(
        &self,
        row: &mut Row,
        matcher: &Matcher<'_>,
        scorer: Option<Scorer>,
        open: Open<'_, '_>,
        budget: &mut Budget,
    ) -> Result<()> {
        let document = matcher.document();
        document.key().clone_into(&mut row.key);
        let content = LazyCell::new(|| open(document.key()));
        let field_value =
            |id: FieldId| match document.field(id).sort_value(&self.definition.fields()[id]) {
                Some(value) => Ok(value),
                None => content
                    .as_ref()
                    .map_or(Ok(Value::Null), |content| self.first_value(id, content)),
            };
        let mut bytes = 0;
        for (column, value) in self.columns.iter().zip(&mut row.values) {
            *value = match &column.source {
                _ if column.is_deferred() => Value::Null,
                Source::Computed => Value::Null,
                Source::Key => Value::text(document.key()),
                Source::Score => scorer
                    .map(|scorer| scorer.score(matcher, &self.definition, &self.statistics))
                    .transpose()?
                    .into(),
                Source::Distance(probe) => matcher.distance(*probe)?.into(),
                Source::Tags(field) => {
                    Value::List(document.field(*field).tags().map(Value::text).collect())
                }
                Source::NearWords => {
                    let words = matcher.near_words()?.into_iter();
                    Value::List(words.map(|word| Value::text(word.encode())).collect())
                }
                Source::Field(field) => field_value(*field)?,
                Source::SortKey(field) => match field_value(*field)? {
                    Value::Text(text) if self.definition.fields()[*field].sorts_in_lower_case() => {
                        Value::text(lowercase(&text))
                    }
                    value => value,
                },
                Source::Stored(identifier) if let Some(content) = content.as_ref() => {
                    content.operand(identifier, self.loads_arrays)?
                }
                source => self.read(source, content.as_ref())?,
            };
            bytes += value.memory_bytes();
            check_memory(bytes).and(self.check_room(bytes))?;
        }
        let opened = LazyCell::get(&content).and_then(Option::as_ref);
        budget.spend(bytes as u64 + opened.map_or(0, Content::spent_units));
        Ok(())
    }

    pub(super) fn fill_deferred(
        &self,
        row: &mut Row,
        open: Open<'_, '_>,
        budget: &mut Budget,
    ) -> Result<()> {
        let content = self
            .columns
            .iter()
            .any(Column::is_deferred)
            .then(|| open(&row.key))
            .flatten();
        let mut bytes = 0;
        for (column, value) in self.columns.iter().zip(&mut row.values) {
            if column.is_deferred() {
                *value = self.read(&column.source, content.as_ref())?;
                bytes += value.memory_bytes();
                check_memory(bytes).and(self.check_room(bytes))?;
            }
        }
        if let (Some(markup), Some(content)) = (&self.markup, &content) {
            markup.apply(
                row,
                &self.columns,
                content,
                &self.definition,
                &self.statistics,
                budget,
            )?;
        }
        budget.spend(content.as_ref().map_or(0, Content::spent_units));
        Ok(())
    }

    fn read(&self, source: &Source, content: Option<&Content<'_>>) -> Result<Value> {
        let Some(content) = content else {
            return Ok(Value::Null);
        };
        match source {
            Source::Field(field) if self.loads_arrays => {
                content.load(self.definition.fields()[*field].identifier(), true)
            }
            Source::Field(field) => self.first_value(*field, content),
            Source::Stored(identifier) => content.load(identifier, self.loads_arrays),
            _ if let Some(field) = self.columns.iter().find_map(Column::search_order) => {
                content.load_sorted_by(&self.definition.fields()[field], self.loads_arrays)
            }
            _ => content.load_everything(self.loads_arrays),
        }
    }

    fn first_value(&self, field: FieldId, content: &Content<'_>) -> Result<Value> {
        let field = &self.definition.fields()[field];
        let value = content.load(field.identifier(), false)?;
        let number = (field.kind() == FieldType::Numeric)
            .then(|| value.to_number())
            .flatten();
        Ok(number.map_or(value, Value::from))
    }
}
