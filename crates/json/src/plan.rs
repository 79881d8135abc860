//! The changes of one command. All are checked against the old document before the first one is made.
//!
//! They are applied in descending order of their locations: children before their parents, and high indexes
//! first. So no change moves the location of a later one.

use std::borrow::Cow;
use std::ops::Range;

use kvorum_keyspace::collection::Edit;

use crate::editor::{Change, Editor};
use crate::error::Error;
use crate::limits::{CHANGE_BYTES, CHANGE_UNITS, DEPTH_MAX, DOCUMENT_BYTES_MAX};
use crate::parse::Text;
use crate::path::Match;
use crate::text::inside;
use crate::value::{Document, Step, Type, Value};

/// The planned changes of one command. They borrow their new texts, but nothing from the document.
#[derive(Default, Debug)]
pub struct Plan<'t> {
    actions: Vec<(Vec<Step<Vec<u8>>>, Action<'t>)>,
    added_bytes: u64,
    /// A lower bound on the bytes of JSON text that the changes remove. Removed array ranges do not count.
    removed_bytes: u64,
}

#[derive(Debug)]
enum Action<'t> {
    /// Replaces or removes the value at the location.
    Set(Option<Cow<'t, [u8]>>),
    /// Adds a member (name and value) to the object at the location.
    Add(Vec<u8>, Cow<'t, [u8]>),
    /// Replaces a range of items of the array at the location with comma-separated new items.
    Splice(Range<u64>, &'t [u8]),
}

impl Text<'_> {
    #[must_use]
    pub fn array(items: &[Text<'_>]) -> Text<'static> {
        let body = Vec::from_iter(items.iter().map(Text::bytes)).join(&b',');
        Text {
            bytes: [b"[", &body[..], b"]"].concat().into(),
            depth: 1 + items.iter().map(|item| item.depth).max().unwrap_or(0),
        }
    }

    /// Concatenates two JSON strings. Returns `None` for other types.
    #[must_use]
    pub fn joined(front: Value<'_>, back: Value<'_>) -> Option<Text<'static>> {
        let bytes = [
            b"\"",
            inside(front.quoted()?),
            inside(back.quoted()?),
            b"\"",
        ]
        .concat();
        Some(Text {
            bytes: bytes.into(),
            depth: 0,
        })
    }
}

/// Each method fails if the JSON document would get too deep or too large, or if the planned changes would
/// exceed the command's [memory limit](Document::holding_at_most).
impl<'t> Plan<'t> {
    /// Creates a plan that replaces the whole document.
    pub fn of_document(text: Text<'t>) -> Result<Self, Error> {
        let mut plan = Self::default();
        plan.grow(text.bytes.len(), text.depth)?;
        plan.actions
            .push((Vec::new(), Action::Set(Some(text.bytes))));
        Ok(plan)
    }

    /// Plans to replace the value `found` by `text`. The plan must not also change a part of that value.
    pub fn replace(&mut self, found: &Match<'_>, text: Text<'t>) -> Result<(), Error> {
        self.grow(text.bytes.len(), found.location.len() + text.depth)?;
        self.removed_bytes += found.value.text_len();
        self.push(found, Action::Set(Some(text.bytes)))
    }

    /// Plans to remove the value `found`. The plan must not also change a part of that value.
    pub fn remove(&mut self, found: &Match<'_>) -> Result<(), Error> {
        self.removed_bytes += found.value.text_len();
        self.push(found, Action::Set(None))
    }

    /// Plans to add a member to an object. `name` is JSON text, with its quotes and escapes.
    pub fn add(&mut self, object: &Match<'_>, name: &[u8], text: Text<'t>) -> Result<(), Error> {
        self.grow(
            name.len() + text.bytes.len() + 2,
            object.location.len() + 1 + text.depth,
        )?;
        self.push(object, Action::Add(name.to_vec(), text.bytes))
    }

    /// Inserts the items of one array into another.
    pub fn insert(
        &mut self,
        array: &Match<'_>,
        index: u64,
        items: &'t Text<'_>,
    ) -> Result<(), Error> {
        self.grow(items.bytes.len() - 1, array.location.len() + items.depth)?;
        self.push(array, Action::Splice(index..index, inside(items.bytes())))
    }

    /// Removes array items. Callers must remove several ranges of one array from back to front.
    pub fn cut(&mut self, array: &Match<'_>, range: Range<u64>) -> Result<(), Error> {
        match range.is_empty() {
            true => Ok(()),
            false => self.push(array, Action::Splice(range, &[])),
        }
    }

    /// Applies a merge patch (RFC 7396) to the selected values. A value inside another selected one is
    /// skipped if patching the outer one already changes it.
    pub fn merge(
        &mut self,
        document: &Document<'_>,
        mut matches: Vec<Match<'_>>,
        patch: &'t Text<'_>,
    ) -> Result<(), Error> {
        matches.sort_by(|one, other| one.location.cmp(&other.location));
        let mut outer: Vec<&Match<'_>> = Vec::new();
        for found in &matches {
            outer.retain(|outer| found.location.starts_with(&outer.location));
            document.spend((outer.len() * patch.bytes.len()) as u64)?;
            let is_spared_by =
                |outer: &&Match<'_>| spares(patch.value(), &found.location[outer.location.len()..]);
            if outer.iter().all(is_spared_by) {
                self.grow(0, found.location.len() + patch.depth)?;
                self.merge_value(document, found, patch.value())?;
                outer.push(found);
            }
        }
        Ok(())
    }

    fn merge_value(
        &mut self,
        document: &Document<'_>,
        found: &Match<'_>,
        patch: Value<'t>,
    ) -> Result<(), Error> {
        if (found.value.kind(), patch.kind()) != (Type::Object, Type::Object) {
            return self.replace(found, without_nulls(patch));
        }
        for (step, patch) in patch.children() {
            document.spend(patch.item.len() as u64)?;
            let old = (found.value.child(step)).map(|value| Match {
                location: [&found.location[..], &[step]].concat(),
                value,
            });
            match (old, step, patch.kind() == Type::Null) {
                (Some(old), _, true) => self.remove(&old)?,
                (Some(old), _, false) => self.merge_value(document, &old, patch)?,
                (None, Step::Name(name), false) => self.add(found, name, without_nulls(patch))?,
                (None, ..) => {}
            }
        }
        Ok(())
    }

    /// Checks that a document of `text_len` bytes stays within the size limit after these changes.
    pub fn check_size(&self, text_len: u64) -> Result<(), Error> {
        match (text_len + self.added_bytes).saturating_sub(self.removed_bytes) {
            ..=DOCUMENT_BYTES_MAX => Ok(()),
            _ => Err(Error::TooLarge),
        }
    }

    /// Returns an upper bound on the growth of the document's text. It holds even if other plans run first.
    #[must_use]
    pub fn added_bytes(&self) -> u64 {
        self.added_bytes
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.actions.is_empty()
    }

    /// Returns the cost of applying the changes, in work units of about a nanosecond.
    #[must_use]
    pub fn units(&self) -> u64 {
        self.actions.len() as u64 * CHANGE_UNITS + 4 * self.added_bytes
    }

    /// Applies the changes. It skips any whose location no longer exists because another plan ran first.
    pub fn apply(mut self, edit: &mut Edit<'_>) {
        self.actions.sort_by(|one, other| other.0.cmp(&one.0));
        let (mut editor, mut actions) = (Editor(edit), self.actions.iter().peekable());
        while let Some((location, action)) = actions.next() {
            let (container, change) = match (action, &location[..]) {
                (Action::Set(text), []) => return editor.set_root(text.as_deref()),
                (Action::Set(None), [array @ .., Step::Index(last)]) => {
                    // Combine the removals of adjacent array items into one removal of a range.
                    let mut first = *last;
                    while let Some((next, Action::Set(None))) = actions.peek()
                        && next.split_last() == Some((&Step::Index(first.wrapping_sub(1)), array))
                    {
                        first -= 1;
                        actions.next();
                    }
                    (array, Change::Items(first..last + 1, &[]))
                }
                (Action::Set(text), [parent @ .., last]) => {
                    (parent, Change::of_child(borrowed(last), text.as_deref()))
                }
                (Action::Add(name, text), object) => (object, Change::Member(name, Some(text))),
                (Action::Splice(range, body), array) => (array, Change::Items(range.clone(), body)),
            };
            editor.change(container.iter().map(borrowed), &change);
        }
    }

    fn grow(&mut self, bytes: usize, depth: usize) -> Result<(), Error> {
        self.added_bytes += bytes as u64;
        match (self.added_bytes, depth) {
            (..=DOCUMENT_BYTES_MAX, ..=DEPTH_MAX) => Ok(()),
            (_, ..=DEPTH_MAX) => Err(Error::TooLarge),
            _ => Err(Error::TooDeep),
        }
    }

    /// Adds a change and counts its memory, including its copy of the location's possibly long names.
    fn push(&mut self, at: &Match<'_>, action: Action<'t>) -> Result<(), Error> {
        let bytes = at.location.iter().map(|step| match step {
            Step::Name(name) => CHANGE_BYTES.1 + name.len() as u64,
            Step::Index(_) => CHANGE_BYTES.1,
        });
        let document = at.value.document.expect("a match lies in a document");
        document.hold(CHANGE_BYTES.0 + bytes.sum::<u64>())?;
        let owned = at.location.iter().map(|step| match *step {
            Step::Name(name) => Step::Name(name.to_vec()),
            Step::Index(index) => Step::Index(index),
        });
        self.actions.push((owned.collect(), action));
        Ok(())
    }
}

fn borrowed(step: &Step<Vec<u8>>) -> Step<&[u8]> {
    match step {
        Step::Name(name) => Step::Name(name),
        Step::Index(index) => Step::Index(*index),
    }
}

/// Returns true if a merge patch leaves the value at this location alone.
fn spares(patch: Value<'_>, location: &[Step<&[u8]>]) -> bool {
    match location {
        [step @ Step::Name(_), rest @ ..] if patch.kind() == Type::Object => {
            patch.child(*step).is_none_or(|part| spares(part, rest))
        }
        _ => false,
    }
}

/// Returns a JSON merge patch without its null members, which is the result of merging it into a missing
/// value. The result's `depth` is left at 0, since the caller has already checked the patch's nesting.
fn without_nulls(patch: Value<'_>) -> Text<'_> {
    fn put_object(object: Value<'_>, out: &mut Vec<u8>) {
        out.push(b'{');
        let start = out.len();
        for (step, value) in object.children() {
            if let Step::Name(name) = step
                && value.kind() != Type::Null
            {
                out.extend((out.len() > start).then_some(b','));
                out.extend_from_slice(name);
                out.push(b':');
                match value.kind() {
                    Type::Object => put_object(value, out),
                    _ => out.extend_from_slice(&value.text()),
                }
            }
        }
        out.push(b'}');
    }
    let bytes = match patch.kind() {
        Type::Object => {
            let mut out = Vec::new();
            put_object(patch, &mut out);
            out.into()
        }
        _ => patch.text(),
    };
    Text { bytes, depth: 0 }
}
