//! The caller's side of commands that name slots: a request's arguments, and the slots that a reply covers.

use kvorum_base::SlotSet;
use kvorum_base::slot::SLOT_COUNT;

use crate::answer::Elements;

/// Returns the arguments that name these slots in a request: the first and the last slot of each range.
pub fn slot_args(slots: &SlotSet) -> impl Iterator<Item = Vec<u8>> {
    let ends = slots.runs().flat_map(<[u16; 2]>::from);
    ends.map(|slot| slot.to_string().into_bytes())
}

/// Reads the first and the last slot of a range from a reply. `None` if they are malformed.
pub fn read_run(elements: &mut Elements<'_>) -> Option<(u16, u16)> {
    let mut slot = || {
        let slot = u16::try_from(elements.integer()?).ok()?;
        (slot < SLOT_COUNT).then_some(slot)
    };
    Some((slot()?, slot()?)).filter(|(first, last)| first <= last)
}

/// A shard's reply to a command that reads a set of slots. It says which of them the shard has read.
#[derive(Debug)]
pub struct Covered<'a> {
    /// The slots that the shard has read. A caller that loops until all are read must fail if there are none.
    pub slots: SlotSet,
    /// For a database sharded by key range, a checksum that detects keys moving between slots; otherwise 0. A
    /// scan of all slots is consistent only if this field adds up to 0 over all the replies of the scan.
    pub seam: i64,
    /// The encoded part of the shard's log over which the result was the same, if the request asked for it.
    pub validity: Option<&'a [u8]>,
    /// The command's own result, which follows the list of slots in the reply.
    pub result: Elements<'a>,
}

impl<'a> Covered<'a> {
    /// Parses a reply; `None` if it is malformed.
    #[must_use]
    pub fn read(reply: &'a [u8]) -> Option<Self> {
        let (mut result, mut slots) = (Elements::new(reply), SlotSet::none());
        let len = result.array().filter(|len| matches!(len, 2..=4))?;
        for _ in 0..result.array()? {
            result.array().filter(|len| *len == 2)?;
            let (first, last) = read_run(&mut result)?;
            slots.insert_run(first, last);
        }
        let seam = if len > 2 { result.integer()? } else { 0 };
        let validity = if len > 3 { Some(result.text()?) } else { None };
        Some(Self {
            slots,
            seam,
            validity,
            result,
        })
    }
}
