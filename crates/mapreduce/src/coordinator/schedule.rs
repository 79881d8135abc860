//! Scheduling: assigning tasks, expiring leases, and starting backup attempts.

use super::task::{Attempt, State, Task};
use super::{AttemptId, Coordinator, Doing, Effect, Phase, TaskId, WorkerId};
use crate::bugs;
use crate::counters::Counters;

impl Coordinator {
    pub(super) fn ask(&mut self, worker: WorkerId, effects: &mut Vec<Effect>) {
        match self.workers.insert(worker, Doing::Nothing) {
            Some(Doing::Nothing) => return,
            Some(Doing::Attempt(id)) => {
                self.give_up(id, "its worker asked for other work", effects);
            }
            Some(Doing::Unknown) | None => {}
        }
        self.waiting.push_back(worker);
    }

    pub(super) fn tick(&mut self, effects: &mut Vec<Effect>) {
        self.now += 1;
        let (now, rules) = (self.now, self.rules);
        let mut lost: Vec<(AttemptId, WorkerId, &str)> = Vec::new();
        for task in self.maps.iter().chain(&self.reduces) {
            for attempt in &task.running {
                let why = if now - attempt.last_contact >= rules.lease_ticks {
                    "its worker was silent for too long"
                } else if now - attempt.advanced >= rules.stall_ticks {
                    "the attempt made no progress for too long"
                } else {
                    continue;
                };
                lost.push((attempt.id, attempt.worker, why));
            }
        }
        for (id, worker, why) in lost {
            self.ended(worker, id);
            effects.push(Effect::Abandon {
                worker,
                attempt: id,
            });
            self.give_up(id, why, effects);
        }
    }

    pub(super) fn hand_out(&mut self, effects: &mut Vec<Effect>) {
        if !self.epoch_is_durable || self.outcome.is_some() {
            return;
        }
        while let Some(worker) = self.waiting.front().copied() {
            let fresh = self.open_task();
            let Some(task) = fresh.or_else(|| self.straggler()) else {
                return;
            };
            self.waiting.pop_front();
            self.backups += u32::from(fresh.is_none());
            self.assign(worker, task, effects);
        }
    }

    fn assign(&mut self, worker: WorkerId, task: TaskId, effects: &mut Vec<Effect>) {
        self.attempts += 1;
        let attempt = AttemptId {
            task,
            epoch: self.epoch,
            number: self.attempts,
        };
        let now = self.now;
        self.task(task).running.push(Attempt {
            id: attempt,
            worker,
            started: now,
            last_contact: now,
            advanced: now,
            units: 0,
            counters: Counters::new(),
        });
        self.workers.insert(worker, Doing::Attempt(attempt));
        let inputs = match task.phase {
            Phase::Map => Vec::new(),
            Phase::Reduce => self.maps.iter().filter_map(Task::winner).collect(),
        };
        effects.push(Effect::Assign {
            worker,
            attempt,
            inputs,
        });
    }

    fn maps_are_done(&self) -> bool {
        let are_done = self.maps_done == self.maps.len();
        if self.planted.has(bugs::REDUCE_BEFORE_MAPS) {
            let has_begun = |map: &Task| map.state != State::Open || !map.running.is_empty();
            return self.maps.iter().all(has_begun);
        }
        are_done
    }

    /// Returns the tasks of the present phase: the maps until all are durably finished, then the reduces.
    fn phase_tasks(&self) -> &[Task] {
        if self.maps_are_done() {
            &self.reduces
        } else {
            &self.maps
        }
    }

    fn open_task(&mut self) -> Option<TaskId> {
        let phase = if self.maps_are_done() {
            Phase::Reduce
        } else {
            Phase::Map
        };
        let first = self.first_open[phase as usize];
        let waits = |task: &Task| task.state == State::Open && task.running.is_empty();
        let tasks = self.phase_tasks();
        let found = tasks[first..].iter().position(waits).map(|at| first + at);
        let task = found.map(|at| tasks[at].id);
        self.first_open[phase as usize] = found.unwrap_or(tasks.len());
        task
    }

    /// Returns the longest-running task, if it deserves a second, speculative attempt: it has run for twice
    /// the median of the finished ones, and for the configured minimum (section 3.6 of the MapReduce paper).
    /// The original attempt keeps running; the first to report wins.
    fn straggler(&self) -> Option<TaskId> {
        if !self.rules.backups {
            return None;
        }
        let mut durations = self.durations.clone();
        durations.sort_unstable();
        let median = durations.get(durations.len() / 2).copied().unwrap_or(0);
        let timeout = self.rules.backup_ticks_min.max(median.saturating_mul(2));
        self.phase_tasks()
            .iter()
            .filter(|task| task.running.len() == 1)
            .map(|task| (self.now - task.running[0].started, task))
            .filter(|(ran, _)| *ran >= timeout)
            .max_by_key(|(ran, task)| (*ran, std::cmp::Reverse(task.id)))
            .map(|(_, task)| task.id)
    }
}
