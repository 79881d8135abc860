//! The replies of searches. RESP2 has flat arrays, and RESP3 has maps with other content, as in Redis.
//!
//! A cursor holds finished rows at the front end: all of them, or one [batch](crate::batch).

use std::collections::VecDeque;

use kvorum_resp::{Replies, Version};

use crate::addition::OPTION_FIELDS;
use crate::batch::Batch;
use crate::error::check_limit;
use crate::limits::{NAMES_BYTES_MAX, PAGE_NAMES_BYTES};
use crate::pipeline::{Column, Source, Table};
use crate::plan::{CursorOptions, Format, SearchFormat};
use crate::report::Report;
use crate::value::{Row, Value};

/// The least duration that FT.HYBRID reports. Clients expect a positive one, even if the clock has not moved.
const ELAPSED_MS_MIN: f64 = 0.001;

#[derive(Debug)]
pub struct Answer {
    rows: Vec<Row>,
    layout: Layout,
    format: Format,
    /// The reply of FT.INFO or FT.SPELLCHECK, which have no rows.
    report: Option<Box<Report>>,
    /// For FT.HYBRID with WITHCURSOR: the rows of the vector search, which get a cursor of their own.
    second_list: Option<Box<Table>>,
    elapsed_ms: f64,
}

/// The rows of a search with WITHCURSOR that the client has yet to read.
#[derive(Debug)]
pub struct Cursor {
    rows: VecDeque<Row>,
    layout: Layout,
    options: CursorOptions,
    memory_bytes: usize,
    /// Whether the shards may have rows after these.
    has_more: bool,
    next_batch: Batch,
}

/// The columns and the total count, which all pages of a result share.
#[derive(Debug)]
struct Layout {
    columns: Vec<Column>,
    total: u64,
}

impl Answer {
    pub(crate) fn of_table(
        Table { rows, total }: Table,
        columns: Vec<Column>,
        format: Format,
    ) -> Self {
        Self {
            rows,
            layout: Layout { columns, total },
            format,
            report: None,
            second_list: None,
            elapsed_ms: ELAPSED_MS_MIN,
        }
    }

    pub(crate) fn of_report(report: Report) -> Self {
        Self {
            report: Some(report.into()),
            ..Self::of_table(Table::of(Vec::new()), Vec::new(), Format::Info)
        }
    }

    pub(crate) fn with_second_list(self, list: Option<Table>) -> Self {
        Self {
            second_list: list.map(Box::new),
            ..self
        }
    }

    /// Fails if the column names, repeated for each row, would take too many bytes of the reply. A search
    /// with a cursor never fails here: it returns fewer rows per page instead.
    pub(crate) fn check_names(self) -> crate::error::Result<Self> {
        if !matches!(
            self.format,
            Format::Aggregate(Some(_)) | Format::Hybrid(Some(_))
        ) {
            let bytes = self
                .rows
                .iter()
                .map(|row| self.layout.name_bytes(row))
                .sum();
            check_limit(bytes, NAMES_BYTES_MAX, "bytes of property names in a reply")?;
        }
        Ok(self)
    }

    /// Estimates the memory for the reply: the rows, and the column names that it repeats for each row.
    pub fn reply_bytes(&self) -> usize {
        let names = self.rows.iter().map(|row| self.layout.name_bytes(row));
        names.sum::<usize>().min(NAMES_BYTES_MAX)
            + self.rows.iter().map(Row::memory_bytes).sum::<usize>()
    }

    pub(crate) fn total(&self) -> u64 {
        self.layout.total
    }

    /// Returns the last value of the first row, as a number.
    pub(crate) fn last_number(&self) -> Option<f64> {
        self.rows.first()?.values.last()?.to_number()
    }

    pub(crate) fn with_total(mut self, total: u64) -> Self {
        self.layout.total = total;
        self
    }

    pub fn set_elapsed_ms(&mut self, elapsed_ms: f64) {
        self.elapsed_ms = elapsed_ms.max(ELAPSED_MS_MIN);
    }

    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.rows.iter().map(|row| &row.key[..])
    }

    /// Converts the answer into a cursor, or into two for FT.HYBRID. Fails if the search had no WITHCURSOR.
    pub fn into_cursors(self) -> Result<(Cursor, Option<Cursor>), Self> {
        let (Format::Aggregate(Some(options)) | Format::Hybrid(Some(options))) = self.format else {
            return Err(self);
        };
        let cursor = |rows, total| {
            let columns = self.layout.columns.clone();
            Cursor::new(rows, Layout { columns, total }, options)
        };
        let second = self.second_list.map(|list| cursor(list.rows, list.total));
        Ok((cursor(self.rows, self.layout.total), second))
    }

    /// Writes the reply in the shape of `replies.version()`.
    pub fn reply(&self, replies: &mut Replies<'_>) {
        match self.format {
            Format::Search(format) => self.layout.reply_rows(&self.rows, Some(format), replies),
            Format::Aggregate(_) => self.layout.reply_rows(&self.rows, None, replies),
            Format::Hybrid(_) => self.reply_hybrid(replies),
            Format::Info | Format::Spelling => {
                self.report.iter().for_each(|report| report.reply(replies));
            }
            Format::TagValues => {
                replies.set(self.rows.len());
                self.rows
                    .iter()
                    .for_each(|row| row.values[0].reply(replies));
            }
            Format::Documents { is_list } => {
                if is_list {
                    replies.array(self.rows.len());
                }
                self.rows.iter().for_each(|row| reply_fields(row, replies));
            }
            Format::Keys => Report::texts(self.keys()).reply(replies),
        }
    }

    fn reply_hybrid(&self, replies: &mut Replies<'_>) {
        replies.map(4);
        self.layout.begin_results(self.rows.len(), replies);
        self.rows
            .iter()
            .for_each(|row| self.layout.reply_content(row, replies));
        reply_empty_list("warnings", replies);
        replies.simple("execution_time");
        replies.double(self.elapsed_ms);
    }
}

impl Cursor {
    fn new(rows: Vec<Row>, layout: Layout, options: CursorOptions) -> Self {
        let memory_bytes = rows.iter().map(Row::memory_bytes).sum();
        Self {
            has_more: options.batch_rows == Some(rows.len()),
            next_batch: Batch {
                rows: Batch::rows_after(rows.len(), memory_bytes),
                ..Batch::default()
            },
            rows: rows.into(),
            layout,
            options,
            memory_bytes,
        }
    }

    /// Sets the number of rows in each later page, unless `count` is 0.
    pub fn set_count(&mut self, count: usize) {
        if count > 0 {
            self.options.count = count;
        }
    }

    /// If the next page needs more rows from the shards, returns the arguments that make the search fetch
    /// them.
    ///
    /// They request only one page of rows if memory is short, or if an earlier attempt has failed.
    pub fn resumption(&mut self, has_room: bool) -> Option<Vec<Vec<u8>>> {
        if !self.has_more || self.rows.len() > self.options.count {
            return None;
        }
        let rows = std::mem::take(&mut self.next_batch.rows);
        let batch = Batch {
            rows: if has_room { rows } else { 0 },
            ..self.next_batch.clone()
        };
        Some(batch.args(self.options.count))
    }

    /// Continues with the rows that [`Self::resumption`] requested. The total count does not change.
    pub fn refill(&mut self, mut next: Self) {
        (next.next_batch.delivered, next.layout.total) =
            (self.next_batch.delivered, self.layout.total);
        *self = next;
    }

    /// Replies with the next page and the cursor's `id`, or with the id 0 after the last row.
    pub fn read(&mut self, id: u64, replies: &mut Replies<'_>) {
        let mut bytes = 0;
        let fitting = self.rows.iter().take(self.options.count).take_while(|row| {
            let has_room = bytes < PAGE_NAMES_BYTES;
            bytes += self.layout.name_bytes(row);
            has_room
        });
        let page: Vec<Row> = self.rows.drain(..fitting.count()).collect();
        self.memory_bytes -= page.iter().map(Row::memory_bytes).sum::<usize>();
        self.next_batch.delivered += page.len();
        if let Some(last) = page.last() {
            self.next_batch.last_key.clone_from(&last.key);
        }
        replies.array(2);
        self.layout.reply_rows(&page, None, replies);
        replies.integer(if self.is_done() { 0 } else { id as i64 });
    }

    pub fn is_done(&self) -> bool {
        self.rows.is_empty()
    }

    /// How long the cursor must be kept between reads.
    pub fn max_idle_ms(&self) -> u64 {
        self.options.max_idle_ms
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }
}

/// One element of a search result in the reply.
#[derive(Clone, Copy)]
enum Part {
    Key,
    Score(usize),
    Payload,
    SortKey(usize),
    Content,
}

impl Part {
    /// Lists the parts of each result, with their RESP3 names. `search` is `None` for FT.AGGREGATE.
    fn list(search: Option<SearchFormat>) -> Vec<(&'static str, Self)> {
        let format = search.unwrap_or(SearchFormat {
            has_content: true,
            ..SearchFormat::default()
        });
        let parts = [
            search.map(|_| ("id", Self::Key)),
            format
                .score_column
                .map(|column| ("score", Self::Score(column))),
            format.has_payload.then_some(("payload", Self::Payload)),
            format
                .sort_column
                .map(|column| ("sortkey", Self::SortKey(column))),
            format
                .has_content
                .then_some(("extra_attributes", Self::Content)),
        ];
        parts.into_iter().flatten().collect()
    }
}

impl Layout {
    fn name_bytes(&self, row: &Row) -> usize {
        let named = self
            .columns
            .iter()
            .zip(&row.values)
            .filter(|(column, value)| {
                column.is_shown && (matches!(column.source, Source::Computed) || !value.is_null())
            });
        named.map(|(column, _)| column.name.len()).sum()
    }

    fn reply_rows(&self, rows: &[Row], search: Option<SearchFormat>, replies: &mut Replies<'_>) {
        let parts = Part::list(search);
        if replies.version() == Version::Resp2 {
            replies.array(1 + rows.len() * parts.len());
            replies.integer(self.total as i64);
            for row in rows {
                parts
                    .iter()
                    .for_each(|(_, part)| self.reply_part(*part, row, replies));
            }
            return;
        }
        replies.map(5);
        reply_empty_list("attributes", replies);
        replies.simple("format");
        replies.simple("STRING");
        self.begin_results(rows.len(), replies);
        for row in rows {
            replies.map(parts.len() + 1);
            for (name, part) in &parts {
                replies.simple(name);
                self.reply_part(*part, row, replies);
            }
            reply_empty_list("values", replies);
        }
        reply_empty_list("warning", replies);
    }

    fn begin_results(&self, rows: usize, replies: &mut Replies<'_>) {
        replies.simple("total_results");
        replies.integer(self.total as i64);
        replies.simple("results");
        replies.array(rows);
    }

    fn reply_part(&self, part: Part, row: &Row, replies: &mut Replies<'_>) {
        match part {
            Part::Key => replies.bulk(&row.key),
            Part::Score(column) => replies.double(row.values[column].to_number().unwrap_or(0.0)),
            Part::Payload => replies.null(),
            Part::SortKey(column) => match &row.values[column] {
                Value::Number(number) => replies.bulk(format!("#{}", number.get()).as_bytes()),
                Value::Text(text) => replies.bulk(&[b"$", &text[..]].concat()),
                _ => replies.null(),
            },
            Part::Content => self.reply_content(row, replies),
        }
    }

    /// Writes a row's properties. One that the document lacks is left out, but a computed null is shown.
    fn reply_content(&self, row: &Row, replies: &mut Replies<'_>) {
        let shown = || {
            self.columns
                .iter()
                .zip(&row.values)
                .filter(|(column, _)| column.is_shown)
        };
        let has_column =
            |name: &[u8]| name != b"*" && shown().any(|(column, _)| column.name == name);
        let mut entries: Vec<(&[u8], &Value)> = Vec::new();
        for (column, value) in shown() {
            match column.source {
                Source::Everything => {
                    entries.extend(value.elements().chunks(2).filter_map(|pair| match pair {
                        [Value::Text(name), value] if !has_column(name) => Some((&name[..], value)),
                        _ => None,
                    }));
                }
                Source::Computed => entries.push((&column.name, value)),
                _ => entries.extend((!value.is_null()).then_some((&column.name[..], value))),
            }
        }
        replies.map(entries.len());
        for (name, value) in entries {
            replies.bulk(name);
            value.reply(replies);
        }
    }
}

/// Writes one document of FT.GET. As in Redis, the fields are a flat list, and an empty value is a null.
fn reply_fields(row: &Row, replies: &mut Replies<'_>) {
    let Some(content) = row.values.first() else {
        return replies.null();
    };
    let fields = Vec::from_iter(content.elements().chunks(2).filter_map(|pair| match pair {
        [Value::Text(name), Value::Text(value)] if !OPTION_FIELDS.contains(&&name[..]) => {
            Some((name, value))
        }
        _ => None,
    }));
    replies.array(2 * fields.len());
    for (name, value) in fields {
        replies.bulk(name);
        replies.bulk_or_null(Some(&value[..]).filter(|value| !value.is_empty()));
    }
}

fn reply_empty_list(name: &str, replies: &mut Replies<'_>) {
    replies.simple(name);
    replies.array(0);
}
