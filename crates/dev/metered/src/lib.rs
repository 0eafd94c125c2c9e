//! Checks in tests that a budget counts what is really allocated, and gives generators their randomness.

use ottla_budget::Budget;

/// The memory that work may use without charging it: small buffers, and an error's text.
const UNCHARGED_BYTES_MAX: u64 = 256 << 10;
/// The allocations that work may make without charging steps.
const UNCHARGED_ALLOCATIONS_MAX: u64 = 2000;

/// Runs `work` with the budget of a request, and returns its result and that budget.
///
/// Panics if the work has held more memory than it has charged, or if it has made more allocations or allocated more
/// bytes in total than its steps account for.
pub fn metered<T>(what: &str, work: impl FnOnce(&Budget) -> T) -> (T, Budget) {
    let (budget, mut result) = (Budget::default(), None);
    let used = allocation_counter::measure(|| result = Some(work(&budget)));
    let (peak, steps) = (budget.bytes_peak() as u64, budget.steps_spent());
    assert!(used.bytes_max <= peak + UNCHARGED_BYTES_MAX, "{what}: charged {peak} bytes for {used:?}");
    assert!(
        used.count_total <= steps + UNCHARGED_ALLOCATIONS_MAX,
        "{what}: charged {steps} steps for {used:?}"
    );
    assert!(
        used.bytes_total <= steps * 256 + UNCHARGED_BYTES_MAX,
        "{what}: charged {steps} steps for {used:?}"
    );
    (result.expect("invariant: the work has run"), budget)
}

/// Returns the seeds of a generator: the first `count`, or as many as `OTTLA_SCHEMA_SEEDS` says.
pub fn seeds(count: u64) -> impl Iterator<Item = Random> {
    let count = std::env::var("OTTLA_SCHEMA_SEEDS").map_or(count, |it| it.parse().expect("a number"));
    (0..count).map(|seed| Random { seed, state: seed })
}

/// SplitMix64.
pub struct Random {
    pub seed: u64,
    state: u64,
}

impl Random {
    /// Returns a number below `end`.
    pub fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    /// Returns a size from 1 to `max` whose order of magnitude is evenly distributed.
    pub fn size(&mut self, max: usize) -> usize {
        let end = max >> self.below(max.ilog2() as usize + 1);
        end - self.below(end.div_ceil(2))
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }
}
