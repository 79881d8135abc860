//! Columns: a *cell* of 64 bits for each document and SORTABLE field, so that sorting and grouping read only
//! the records that they keep.
//!
//! | value | cell |
//! |---|---|
//! | null | 0 |
//! | of a numeric field | the number, as an integer of the same order |
//! | any other | its first 6 bytes as it sorts, and a code of 2 bytes that no other value has |
//!
//! A field with many different values runs out of codes. Such values, and long ones, are grouped by their
//! records.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;

use super::Snapshot;
use super::chunks::Chunks;
use crate::definition::{Definition, Field, FieldId, FieldType, Flag};
use crate::document::Document;
use crate::text::lowercase;
use crate::value::{Number, Value};

const NO_CODE: u16 = u16::MAX;
/// A text value is sorted by its first six bytes. A value that is not text gets this prefix instead.
const NO_PREFIX: u64 = u64::MAX >> u16::BITS;
/// Values of more bytes than this get no code (a 16-bit number that stands for the value in GROUPBY).
const CODED_BYTES_MAX: usize = 192;
/// At most this many distinct values of a field get a 16-bit code for GROUPBY. The limit rises by one for
/// every [`DOCUMENTS_PER_CODE`] documents.
const CODES_MIN: usize = 64;
const DOCUMENTS_PER_CODE: usize = 32;
/// The memory of one entry in the map from field values to their 16-bit codes, not counting the value.
const CODE_BYTES: usize = 32;

#[derive(Clone, Default, Debug)]
pub(super) struct Columns(Arc<BTreeMap<FieldId, Chunks<NonZeroU64>>>);

/// The 16-bit codes that stand for each field's values in GROUPBY. Searches only compare codes, so they never
/// read this map.
#[derive(Default)]
pub(super) struct Codes {
    fields: BTreeMap<FieldId, FieldCodes>,
    memory_bytes: usize,
}

#[derive(Default)]
struct FieldCodes {
    /// Each value's 16-bit code, which stands for it in GROUPBY, and the number of documents with that value.
    used: BTreeMap<Value, (u16, u32)>,
    /// The 16-bit codes, which stand for values in GROUPBY, that are free for reuse. Together with those in
    /// `used`, they are all numbers from 1 to the highest code assigned.
    free: Vec<u16>,
}

/// One field's values in an index snapshot, packed into 64 bits for each document, for sorting and grouping.
#[derive(Clone, Copy)]
pub(crate) struct Column<'a> {
    snapshot: &'a Snapshot,
    field: FieldId,
    /// Each document's packed value. `None` for a non-SORTABLE numeric field: it is read from the document.
    cells: Option<&'a Chunks<NonZeroU64>>,
    is_numeric: bool,
}

impl Columns {
    pub(super) fn new(definition: &Definition) -> Self {
        let fields = definition.fields().iter().enumerate();
        let sortable = fields.filter(|(_, field)| field.has(Flag::Sortable));
        Self(Arc::new(
            sortable.map(|(id, _)| (id, Chunks::default())).collect(),
        ))
    }

    /// Updates a document's packed sort values when it changes from the first of `versions` to the second.
    pub(super) fn set(
        &mut self,
        id: u32,
        versions: [Option<&Document>; 2],
        definition: &Definition,
        codes: &mut Codes,
    ) {
        if self.0.is_empty() {
            return;
        }
        let versions =
            versions.map(|version| Vec::from_iter(version.into_iter().flat_map(Document::fields)));
        for (&field_id, cells) in Arc::make_mut(&mut self.0) {
            let field = &definition.fields()[field_id];
            let [old, new] = versions.each_ref().map(|fields| {
                let data = fields.get(field_id).copied().unwrap_or_default();
                data.sort_value(field)
            });
            if old == new {
                continue;
            }
            let cell = if field.kind() == FieldType::Numeric {
                number_cell(new.as_ref())
            } else {
                if let (Some(old), Some(cell)) = (&old, cells.get(id))
                    && cell.get() as u16 != NO_CODE
                {
                    codes.release(field_id, old);
                }
                match &new {
                    Some(Value::Null) => 0,
                    Some(new) => {
                        let code = codes.acquire(field_id, new, cells.ids_end());
                        prefix(new, field) << u16::BITS | u64::from(code)
                    }
                    None => u64::MAX,
                }
            };
            cells.set(id, NonZeroU64::new(cell));
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.0.values().map(Chunks::memory_bytes).sum()
    }

    pub(super) fn into_garbage(self) -> impl Iterator<Item = ()> + Send {
        (Arc::unwrap_or_clone(self.0).into_values()).flat_map(Chunks::into_garbage)
    }
}

impl Codes {
    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns an iterator that frees the map from values to codes, a few entries with each `next`.
    pub(super) fn into_garbage(self) -> impl Iterator<Item = ()> + Send {
        let entries = self.fields.into_values().flat_map(|codes| codes.used);
        entries.step_by(CODES_MIN).map(drop)
    }

    fn acquire(&mut self, field: FieldId, value: &Value, documents: usize) -> u16 {
        let FieldCodes { used, free } = self.fields.entry(field).or_default();
        if let Some((code, cells)) = used.get_mut(value) {
            *cells += 1;
            return *code;
        }
        let allowed = (CODES_MIN + documents / DOCUMENTS_PER_CODE).min(usize::from(NO_CODE) - 1);
        if used.len() >= allowed || value.memory_bytes() > CODED_BYTES_MAX {
            return NO_CODE;
        }
        let code = free.pop().unwrap_or(used.len() as u16 + 1);
        used.insert(value.clone(), (code, 1));
        self.memory_bytes += CODE_BYTES + value.memory_bytes();
        code
    }

    fn release(&mut self, field: FieldId, value: &Value) {
        let FieldCodes { used, free } = self.fields.entry(field).or_default();
        let (code, cells) = used.get_mut(value).expect("the code of a cell");
        *cells -= 1;
        if *cells == 0 {
            free.push(*code);
            used.remove(value);
            self.memory_bytes -= CODE_BYTES + value.memory_bytes();
        }
    }
}

impl<'a> Column<'a> {
    /// Returns the column of a field, or `None` unless the field is SORTABLE or numeric.
    pub(crate) fn of(snapshot: &'a Snapshot, field: FieldId) -> Option<Self> {
        let is_numeric = snapshot.definition.fields()[field].kind() == FieldType::Numeric;
        let cells = snapshot.columns.0.get(&field);
        (is_numeric || cells.is_some()).then_some(Self {
            snapshot,
            field,
            cells,
            is_numeric,
        })
    }

    pub(crate) fn is_numeric(&self) -> bool {
        self.is_numeric
    }

    /// Returns the cost of reading one document's value, in work units of about a nanosecond.
    pub(crate) fn cell_units(&self) -> u64 {
        if self.cells.is_some() { 6 } else { 60 }
    }

    /// Returns an integer code for the document's value, unique to that value; `None` if it has no code.
    #[inline]
    pub(crate) fn identity(&self, id: u32) -> Option<u64> {
        Some(self.cell(id)).filter(|cell| self.is_numeric || *cell as u16 != NO_CODE)
    }

    /// Returns a sort key for the document's value; `None` if unknown. Unequal values may tie. Null is last.
    #[inline]
    pub(crate) fn rank(&self, id: u32, is_descending: bool) -> Option<u64> {
        let ascending = match self.cell(id) {
            0 => return Some(u64::MAX),
            cell if self.is_numeric => cell,
            cell => Some(cell >> u16::BITS).filter(|prefix| *prefix != NO_PREFIX)?,
        };
        Some(if is_descending { !ascending } else { ascending })
    }

    /// Returns a document's value of this numeric field; null if it has none.
    #[inline]
    pub(crate) fn number(&self, id: u32) -> Value {
        match self.cell(id) {
            0 => Value::Null,
            cell => Value::Number(Number::from_ordered(cell)),
        }
    }

    #[inline]
    fn cell(&self, id: u32) -> u64 {
        match self.cells {
            Some(cells) => cells.get(id).map_or(0, |cell| cell.get()),
            None => self.cell_of_record(id),
        }
    }

    fn cell_of_record(&self, id: u32) -> u64 {
        let field = &self.snapshot.definition.fields()[self.field];
        let document = self.snapshot.document(id).expect("the record of a match");
        number_cell(document.field(self.field).sort_value(field).as_ref())
    }
}

fn number_cell(value: Option<&Value>) -> u64 {
    match value {
        Some(Value::Number(number)) => u64::from_be_bytes(number.ordered_bytes()),
        _ => 0,
    }
}

fn prefix(value: &Value, field: &Field) -> u64 {
    let Value::Text(text) = value else {
        return NO_PREFIX;
    };
    let lower = field.sorts_in_lower_case().then(|| lowercase(text));
    let (text, mut bytes) = (lower.as_deref().unwrap_or(text), [0; 8]);
    (bytes[2..].iter_mut().zip(text)).for_each(|(place, byte)| *place = *byte);
    u64::from_be_bytes(bytes)
}
