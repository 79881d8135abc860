//! JSON documents: their text, their storage in a collection, paths, and edits. The crate knows no command.
//!
//! A document is stored as *canonical text*: without white space or repeated names, and with one spelling for
//! each string and number. So a read copies bytes, and equal scalars have equal bytes. A long text is split
//! into blocks, and a write replaces a few of them.
//!
//! ```text
//! text ── parse ──► Text ──────────────────┐
//! Path ── select, on a Document ──► Value ──► Plan ── apply ──► the blocks of a collection
//! ```
//!
//! Every replica runs this code in apply. Spellings, thresholds, counted work and error texts are therefore
//! replicated state, and change only with a new feature level. That is why no JSON library is used.
//!
//! | modules | job |
//! |---|---|
//! | `plan`, `difference` | checked changes; the changes between two versions |
//! | `editor`, `path` | changing blocks; finding values |
//! | `value`, `builder` | reading blocks; cutting text into blocks |
//! | `layout` | the bytes of blocks |
//! | `parse`, `format` | parsing clients' text; formatting it for replies |
//! | `text`, `number` | walking over canonical text |
//! | `error`, `limits` | basic types and constants |

mod builder;
mod difference;
mod editor;
mod error;
mod format;
mod layout;
pub mod limits;
mod number;
mod parse;
mod path;
mod plan;
mod text;
mod value;

pub use builder::elements_of;
pub use difference::{Patch, difference};
pub use error::Error;
pub use format::{Indentation, Precision};
pub use number::Number;
pub use parse::{Text, parse};
pub use path::{Match, Path};
pub use plan::Plan;
pub use text::{put_string, unescape};
pub use value::{Document, Step, Type, Value};

/// Fuzz target. If `data` is JSON, checks that it reparses unchanged. If it is a path, evaluates it.
pub fn fuzz(data: &[u8]) {
    if let Ok(text) = parse(data) {
        let again = parse(text.bytes()).expect("canonical text");
        assert_eq!(again.bytes(), text.bytes());
        assert!(text.value().equals(again.value()));
    }
    if let Ok(path) = Path::parse(data) {
        let sample =
            Document::of_text(br#"{"a":[1,2.5,"x",{"a":null,"b":[true]}],"b":{"c":"a+"}}"#);
        let _ = path.matches(&sample);
    }
}
