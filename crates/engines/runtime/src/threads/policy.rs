//! Decides which tasks move, as a pure function of load samples: pack, then spread.
//!
//! Waking another thread costs more than a small request, so tasks stay on the fewest threads that keep up. The gap
//! between [`SATURATED`] and [`PACKED`] keeps a steady load from moving back and forth.

use std::time::Duration;

/// The busy share above which a thread gives up tasks.
const SATURATED: f64 = 0.8;
/// The busy share up to which a thread takes further tasks before another thread does.
const PACKED: f64 = 0.55;
/// The queueing delay at which a thread that is half busy counts as saturated: slow tasks delay its other tasks.
const DELAYED: Duration = Duration::from_millis(20);
/// The busy share by which a move must improve on the busier of its two threads.
const GAIN_MIN: f64 = 0.1;
/// The time without a saturated thread after which tasks are packed again.
const CALM_BEFORE_PACKING: Duration = Duration::from_secs(2);

/// The recent load of a thread. One that has not started is idle.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadLoad {
    /// From 0 to 1.
    pub busy: f64,
    /// How long a new task waits until it runs.
    pub delay: Duration,
}

/// The recent load of a task.
#[derive(Clone, Copy, Debug)]
pub struct TaskLoad {
    pub thread: usize,
    /// The time in its polls, in any unit. It divides the busy share of the thread among its tasks.
    pub weight: u64,
}

#[derive(Debug, PartialEq)]
pub struct Plan {
    /// Pairs of a task's index and its new thread.
    pub moves: Vec<(usize, usize)>,
    /// The thread for new tasks.
    pub entry: usize,
    /// The expected busy share of each thread after the moves.
    pub busy: Vec<f64>,
}

impl ThreadLoad {
    pub fn is_saturated(&self) -> bool {
        self.busy > SATURATED || self.busy > 0.5 && self.delay > DELAYED
    }
}

/// `calm` is the time since a thread was last saturated.
pub fn plan(threads: &[ThreadLoad], tasks: &[TaskLoad], calm: Duration) -> Plan {
    let mut plan = Plan { moves: Vec::new(), entry: 0, busy: threads.iter().map(|it| it.busy).collect() };
    for from in (0..threads.len()).filter(|at| threads[*at].is_saturated()) {
        plan.spread(from, plan.roomiest(threads), tasks);
    }
    if calm >= CALM_BEFORE_PACKING {
        plan.pack(tasks);
    }
    plan.entry = plan.roomiest(threads);
    plan
}

impl Plan {
    /// Returns the first thread that has room, or else the least busy one.
    fn roomiest(&self, threads: &[ThreadLoad]) -> usize {
        let has_room = |at: &usize| self.busy[*at] <= PACKED && !threads[*at].is_saturated();
        let least_busy = || (0..threads.len()).min_by(|a, b| self.busy[*a].total_cmp(&self.busy[*b]));
        (0..threads.len()).find(has_room).or_else(least_busy).unwrap_or(0)
    }

    /// Evens out two threads, with the heaviest tasks first.
    fn spread(&mut self, from: usize, to: usize, tasks: &[TaskLoad]) {
        let mut own: Vec<usize> = on(from, tasks).filter(|at| tasks[*at].weight > 0).collect();
        own.sort_unstable_by_key(|at| (u64::MAX - tasks[*at].weight, *at));
        let share_per_weight = self.busy[from] / own.iter().map(|at| tasks[*at].weight as f64).sum::<f64>();
        for at in own {
            let share = tasks[at].weight as f64 * share_per_weight;
            if self.busy[to] + share + GAIN_MIN < self.busy[from] {
                (self.busy[from], self.busy[to]) = (self.busy[from] - share, self.busy[to] + share);
                self.moves.push((at, to));
            }
        }
    }

    /// Empties the last thread whose whole load fits on an earlier one.
    fn pack(&mut self, tasks: &[TaskLoad]) {
        let mut is_used = vec![false; self.busy.len()];
        tasks.iter().for_each(|task| is_used[task.thread] = true);
        let fit =
            |from: usize| Some((from, (0..from).find(|to| self.busy[*to] + self.busy[from] <= PACKED)?));
        if let Some((from, to)) = (0..is_used.len()).rev().filter(|at| is_used[*at]).find_map(fit) {
            self.busy[to] += std::mem::take(&mut self.busy[from]);
            self.moves.extend(on(from, tasks).map(|at| (at, to)));
        }
    }
}

fn on(thread: usize, tasks: &[TaskLoad]) -> impl Iterator<Item = usize> {
    (0..tasks.len()).filter(move |at| tasks[*at].thread == thread)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies plans to tasks that want the given shares of a thread until none moves. Returns the threads in use.
    fn settle(places: &mut [usize], wants: &[f64], threads: usize) -> usize {
        for _ in 0..200 {
            let mut loads = vec![ThreadLoad::default(); threads];
            places
                .iter()
                .zip(wants)
                .for_each(|(at, want)| loads[*at].busy = (loads[*at].busy + want).min(1.0));
            let task =
                |(thread, want): (&usize, &f64)| TaskLoad { thread: *thread, weight: (want * 1e6) as u64 };
            let calm = CALM_BEFORE_PACKING * u32::from(!loads.iter().any(ThreadLoad::is_saturated));
            let moves = plan(&loads, &Vec::from_iter(places.iter().zip(wants).map(task)), calm).moves;
            if moves.is_empty() {
                return loads.iter().filter(|load| load.busy > 0.0).count();
            }
            moves.into_iter().for_each(|(task, to)| places[task] = to);
        }
        panic!("a steady load keeps moving: {places:?}");
    }

    #[test]
    fn load_uses_as_many_of_64_threads_as_it_needs() {
        let mut places = [0; 1_000];
        for (total, used) in
            [(0.75, 1..=1), (1.0, 2..=2), (8.0, 10..=16), (100.0, 64..=64), (4.0, 8..=14), (0.5, 1..=1)]
        {
            let count = settle(&mut places, &[total / 1e3; 1_000], 64);
            assert!(used.contains(&count), "a load of {total} uses {count} threads");
        }
    }

    #[test]
    fn task_that_saturates_its_thread_stays_and_the_active_others_leave() {
        let mut places = [0; 4];
        settle(&mut places, &[0.01, 1.0, 0.0, 0.01], 4);
        assert_eq!(places, [1, 0, 0, 1]);
    }

    #[test]
    fn thread_with_a_queueing_delay_gives_up_tasks_and_gets_no_new_ones() {
        let planned = |delay| {
            let threads = [ThreadLoad { busy: 0.52, delay }, ThreadLoad::default()];
            let plan = plan(&threads, &[TaskLoad { thread: 0, weight: 1 }; 2], Duration::ZERO);
            (plan.moves, plan.entry)
        };
        assert_eq!(planned(DELAYED), (vec![], 0));
        assert_eq!(planned(2 * DELAYED), (vec![(0, 1)], 1));
    }

    #[test]
    fn tasks_are_not_packed_in_a_short_pause() {
        let moves =
            |calm| plan(&[ThreadLoad::default(); 2], &[TaskLoad { thread: 1, weight: 0 }], calm).moves;
        assert_eq!((moves(CALM_BEFORE_PACKING / 2), moves(CALM_BEFORE_PACKING)), (vec![], vec![(0, 0)]));
    }
}
