//! Choices from a seed, counted as times are.

#[derive(Clone, Debug)]
pub struct Random(ottla_model::random::Random);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(ottla_model::random::Random::new(seed))
    }

    pub fn number(&mut self) -> u64 {
        self.0.number()
    }

    /// In `0..bound`.
    pub fn below(&mut self, bound: i64) -> i64 {
        self.0.below(bound.max(1) as u64) as i64
    }

    pub fn chance(&mut self, per_thousand: i64) -> bool {
        self.below(1000) < per_thousand
    }
}
