//! Hashes that share the names of their fields, in a *template* (since Redis 8.10).
//!
//! ```text
//! names         count, field...
//! in a file     0xf2, id, names      before the keys
//! its hashes    the listpack (id, value...) | id, value...
//! in a payload  (0, the listpack (field...) | 1, names), (the listpack (unused id, value...) | value...)
//! ```

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::BufRead;

use crate::input::Input;
use crate::limits::TEMPLATES_BYTES_MAX;
use crate::packed::{Listpack, Packed, Packing};
use crate::part::Visit;
use crate::{Dialect, Error, Part};

const MALFORMED: &str = "a hash does not fit its template";
/// The memory that a template takes besides its fields.
const OVERHEAD_BYTES: usize = 96;

/// The templates of a file.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Templates {
    /// The fields of each template as a listpack, by its id.
    fields: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
}

impl Templates {
    /// Reads the template that follows its opcode.
    pub(crate) fn add(&mut self, input: &mut Input<impl BufRead>) -> Result<(), Error> {
        let id = input.number()?;
        let fields = names(input, TEMPLATES_BYTES_MAX.saturating_sub(self.bytes))?;
        self.bytes += fields.len() + OVERHEAD_BYTES;
        match self.fields.insert(id, fields) {
            None => Ok(()),
            Some(_) => Err(input.damaged("two templates have one id")),
        }
    }
}

/// Reads the fields of a template into a listpack of less than `bytes_max`.
fn names(input: &mut Input<impl BufRead>, bytes_max: usize) -> Result<Vec<u8>, Error> {
    let [mut fields, none] = [(); 2].map(|()| Listpack::new(Dialect::default()));
    let count = input.number()?;
    if count == 0 {
        return Err(input.damaged("a template has no field"));
    }
    for _ in 0..count {
        let field = input.string()?;
        let field = field.filter(|field| fields.bytes.len() + field.len() < bytes_max);
        fields.text(&field.ok_or(Error::Templates)?);
    }
    Ok(fields.joined(&none))
}

/// Reads a hash whose template is one of `shared` or, without those, precedes its values.
pub(crate) fn read<E: From<Error>>(
    input: &mut Input<impl BufRead>,
    shared: Option<&Templates>,
    is_packed: bool,
    visit: Visit<'_, E>,
) -> Result<(), E> {
    let own = match shared {
        Some(_) => None,
        None => Some(match input.number()? {
            0 => input.string()?.ok_or(Error::Templates)?,
            1 => names(input, TEMPLATES_BYTES_MAX)?,
            _ => return Err(input.damaged(MALFORMED).into()),
        }),
    };
    let bytes;
    let (id, mut values) = match is_packed {
        true => {
            let Some(string) = input.string()? else {
                return visit(Part::TooLarge);
            };
            bytes = string;
            let mut values = Packed::new(Packing::Listpack, &bytes, input.offset)?;
            (values.integer()? as u64, Some(values))
        }
        false => (shared.map_or(Ok(0), |_| input.number())?, None),
    };
    let fields = own.as_ref().or_else(|| shared?.fields.get(&id));
    let fields = fields.ok_or(input.damaged("the template of a hash is missing"))?;
    let mut fields = Packed::new(Packing::Listpack, fields, input.offset)?;
    while fields.has_more()? {
        let field = fields.text()?;
        let value = match &mut values {
            Some(values) => Some(values.text()?),
            None => input.string()?.map(Cow::Owned),
        };
        visit((value.as_ref()).map_or(Part::TooLarge, |value| Part::Field(&field, value, None)))?;
    }
    match values.map_or(Ok(false), |values| values.has_more())? {
        true => Err(input.damaged(MALFORMED).into()),
        false => Ok(()),
    }
}
