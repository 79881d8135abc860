//! The threads that work on keyspaces outside the event loop.
//!
//! A long step gets a thread of its own, so it waits for no other and keeps none waiting. Parallel steps
//! share one thread for each core. The thread that finished last gets the next step, which is mostly of the
//! same shard. A round-robin pool would move shards between cores, and often two onto one.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::thread::Builder;

use kvorum_node::LongStep;

use crate::allocator::prepare_for_long_step;
use crate::mail::{Mail, Mailbox};

/// The threads that apply commands outside the event loop. Each starts when it is first needed.
#[derive(Debug)]
pub(crate) struct StepThreads {
    threads: Vec<Sender<Box<LongStep>>>,
    threads_max: usize,
    idle: Vec<usize>,
    /// The batches of commands that wait for a thread: at most one for each shard.
    waiting: VecDeque<Box<LongStep>>,
    mailbox: Mailbox,
    /// The bytes of memory that the whole process may use.
    available_bytes: u64,
}

impl StepThreads {
    pub(crate) fn new(cores: u16, available_bytes: u64, mailbox: Mailbox) -> Self {
        Self {
            threads: Vec::new(),
            threads_max: cores.into(),
            idle: Vec::new(),
            waiting: VecDeque::new(),
            mailbox,
            available_bytes,
        }
    }

    /// Applies a batch of commands on another thread. The batch comes back as [`Mail::LongStep`].
    pub(crate) fn run(&mut self, step: Box<LongStep>) -> io::Result<()> {
        if !step.is_parallel() {
            return self.spawn("long-step".to_owned(), None, [step]);
        }
        if self.idle.is_empty() && self.threads.len() < self.threads_max {
            let number = self.threads.len();
            self.threads.push(self.spawn_shared(number)?);
            self.idle.push(number);
        }
        self.waiting.push_back(step);
        self.maybe_hand_out();
        Ok(())
    }

    /// Marks a thread as idle once it has returned its batch of commands. Starts a waiting batch, if any.
    pub(crate) fn finished(&mut self, thread: Option<usize>) {
        self.idle.extend(thread);
        self.maybe_hand_out();
    }

    /// Replaces the idle threads by new ones, to free their memory. With mimalloc, memory that one thread has
    /// allocated and another has freed is released only when the first allocates again or exits.
    pub(crate) fn replace_idle(&mut self) {
        for &number in &self.idle {
            // If no new thread can be started, keep the old one.
            if let Ok(sender) = self.spawn_shared(number) {
                self.threads[number] = sender;
            }
        }
    }

    fn maybe_hand_out(&mut self) {
        if !self.idle.is_empty()
            && let Some(step) = self.waiting.pop_front()
            && let Some(thread) = self.idle.pop()
        {
            // This cannot fail: a thread ends only when its sender is dropped.
            let _ = self.threads[thread].send(step);
        }
    }

    fn spawn_shared(&self, number: usize) -> io::Result<Sender<Box<LongStep>>> {
        let (sender, steps) = channel();
        self.spawn(format!("kvorum-apply-{}", number + 1), Some(number), steps)?;
        Ok(sender)
    }

    fn spawn(
        &self,
        name: String,
        thread: Option<usize>,
        steps: impl IntoIterator<Item = Box<LongStep>> + Send + 'static,
    ) -> io::Result<()> {
        let (mailbox, available_bytes) = (self.mailbox.clone(), self.available_bytes);
        let run = move || {
            for mut step in steps {
                if !step.is_parallel() {
                    prepare_for_long_step(available_bytes);
                }
                step.run();
                mailbox.send(Mail::LongStep(step, thread));
            }
        };
        Builder::new().name(name).spawn(run).map(drop)
    }
}
