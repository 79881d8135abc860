//! For each slot, when this front end's clients last saw a state that its local replicas may still lack.
//!
//! A [local read](crate::local_reads) needs a ReadIndex round that began after this *stamp* of its slot.
//! Stamps belong to the whole front end, since a connection pool sends its SET and its GET on different
//! connections. They are kept by slot, or steady writes would invalidate every round.

use kvorum_base::Slot;
use kvorum_base::slot::{SLOT_COUNT, slot_of};

#[derive(Default, Debug)]
pub(crate) struct SlotStamps {
    /// For each slot, the last time (in microseconds) at which a client may have seen data that the local
    /// replica lacks. A local read needs a later ReadIndex round. Empty while `local-reads` is off.
    by_slot: Vec<u64>,
    of_all: u64,
    now_us: u64,
    /// True if pub/sub messages do not force a new ReadIndex round: a deliberate bug that tests must catch.
    pub(crate) ignores_messages: bool,
    /// On a front thread: the stamps that the event loop has yet to get. The loop decides all local reads.
    news: Option<NewStamps>,
}

#[derive(Default, Debug)]
pub(crate) struct NewStamps {
    slots: Vec<Slot>,
    has_all: bool,
}

impl SlotStamps {
    pub(crate) fn keep_news(&mut self) {
        self.news = Some(NewStamps::default());
    }

    pub(crate) fn take_news(&mut self) -> NewStamps {
        self.news.as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub(crate) fn add(&mut self, news: &NewStamps) {
        if self.is_on() {
            news.slots.iter().for_each(|slot| self.stamp_slot(*slot));
        }
        if news.has_all {
            self.stamp_all();
        }
    }

    /// Turns on or off the recording of when each slot was last used. A change marks all slots as just used,
    /// since earlier uses were not recorded.
    pub(crate) fn switch(&mut self, is_on: bool) {
        if is_on != self.is_on() {
            self.by_slot = vec![0; if is_on { SLOT_COUNT.into() } else { 0 }];
            self.stamp_all();
        }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        !self.by_slot.is_empty()
    }

    #[inline]
    pub(crate) fn set_time(&mut self, now_us: u64) {
        self.now_us = now_us;
    }

    pub(crate) fn stamp<'a>(&mut self, names: impl Iterator<Item = &'a [u8]>) {
        names.for_each(|name| self.stamp_slot(slot_of(name)));
    }

    fn stamp_slot(&mut self, slot: Slot) {
        match &mut self.news {
            Some(news) => news.slots.push(slot),
            None => self.by_slot[usize::from(slot.get())] = self.now_us,
        }
    }

    #[inline]
    pub(crate) fn stamp_all(&mut self) {
        match &mut self.news {
            Some(news) => news.has_all = true,
            None => self.of_all = self.now_us,
        }
    }

    /// Call it when a client is sent a message. Later local reads then need a new ReadIndex round, since the
    /// message may announce a write, and the client may read that key and cache the value.
    #[inline]
    pub(crate) fn stamp_message(&mut self) {
        if !self.ignores_messages {
            self.stamp_all();
        }
    }

    /// Returns the last time at which a client may have seen data in these keys' slots that the local replica
    /// lacks. A read from that replica needs a ReadIndex round that began later.
    #[inline]
    pub(crate) fn latest<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> u64 {
        let stamps = names.map(|name| self.by_slot[usize::from(slot_of(name).get())]);
        stamps.fold(self.of_all, u64::max)
    }
}
