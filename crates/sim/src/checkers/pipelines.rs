//! The requests of one connection take effect in order, even when they are pipelined.
//!
//! Linearizability allows any order for a client's concurrent requests, so this needs its own check: on a key
//! that no other client touches, a pipeline must get the same replies as its commands run one by one.

use std::rc::Rc;

use kvorum_history::strings::{Input, Output, Value};

/// The expected value of a key that only one client uses.
#[derive(Clone, Default, Debug)]
pub struct OwnKey {
    value: Option<Vec<u8>>,
}

impl OwnKey {
    /// Applies a command to the expected value, and returns the expected reply.
    ///
    /// # Panics
    /// If the command is not one that the workload's pipelines use.
    pub fn run(&mut self, input: &Input) -> Output {
        let bytes = self.value.clone().unwrap_or_default();
        match input {
            Input::Get => Output::Value(self.value.as_deref().map(Value::from)),
            Input::Set { value, .. } => {
                self.value = Some(value.to_vec());
                Output::Ok
            }
            Input::Append(fragment) => {
                let whole = [&bytes[..], fragment].concat();
                let len = whole.len() as i64;
                self.value = Some(whole);
                Output::Int(len)
            }
            Input::Del => Output::Int(i64::from(self.value.take().is_some())),
            Input::StrLen => Output::Int(bytes.len() as i64),
            other => unreachable!("no step of a pipeline: {other:?}"),
        }
    }

    /// Applies a pipeline's commands in order, and compares each actual reply with the expected one.
    ///
    /// # Errors
    /// If a reply differs.
    pub fn check(
        &mut self,
        key: &str,
        steps: impl Iterator<Item = (Input, Output)>,
    ) -> Result<(), String> {
        for (at, (input, output)) in steps.enumerate() {
            let before = self.value.as_deref().map(Rc::<[u8]>::from);
            let expected = self.run(&input);
            if output != expected {
                return Err(format!(
                    "{key}: step {at} of a pipeline, {input:?} of {before:?}, returned {output:?}"
                ));
            }
        }
        Ok(())
    }
}
