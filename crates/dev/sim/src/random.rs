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

    /// Returns one of the choices, of which there must be some.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as i64) as usize].clone()
    }

    /// Returns one of the choices, if there are any.
    pub fn choose<T>(&mut self, choices: impl IntoIterator<Item = T>) -> Option<T> {
        let mut choices = Vec::from_iter(choices);
        (!choices.is_empty()).then(|| choices.swap_remove(self.below(choices.len() as i64) as usize))
    }
}
