//! The list of what became of keys, for keyspace notifications. No part of the state.
//!
//! The node has events noted while a client listens, and takes them after each entry. The keyspace itself
//! notes only that a key or a field has expired; commands note all other events.

use crate::keyspace::Keyspace;

/// Something has become of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyEvent {
    /// What, in Redis' word.
    pub event: String,
    /// The name of the key.
    pub name: Vec<u8>,
}

/// The events that were noted.
#[derive(Default, Debug)]
pub(crate) struct Events {
    pub(crate) noted: Vec<KeyEvent>,
    /// Those that follow the events of the running command.
    besides: Vec<KeyEvent>,
}

impl Keyspace {
    /// Has events noted from now on, or not any more.
    pub fn note_events(&mut self, is_wanted: bool) {
        if self.traces.events.is_some() != is_wanted {
            self.traces.events = is_wanted.then(Events::default);
        }
    }

    /// What was noted since it was last asked.
    pub fn take_events(&mut self) -> Vec<KeyEvent> {
        let events = self.traces.events.as_mut();
        events.map_or_else(Vec::new, |events| std::mem::take(&mut events.noted))
    }

    /// The running command does something besides its main change, or without any change.
    pub fn note_besides(&mut self, event: &str, name: &[u8]) {
        if let Some(events) = &mut self.traces.events {
            let (event, name) = (event.to_owned(), name.to_vec());
            events.besides.push(KeyEvent { event, name });
        }
    }

    /// Notes the main change of the running command.
    pub fn note_event(&mut self, event: String, name: &[u8]) {
        if let Some(events) = &mut self.traces.events {
            let name = name.to_vec();
            events.noted.push(KeyEvent { event, name });
        }
    }

    /// Whether events are noted.
    #[inline]
    pub fn notes_events(&self) -> bool {
        self.traces.events.is_some()
    }

    /// Ends the events of the running command with those that it noted besides.
    pub fn end_command_events(&mut self) {
        if let Some(Events { noted, besides }) = &mut self.traces.events {
            noted.append(besides);
        }
    }
}
