//! A value over time.

use crate::history::Time;

#[derive(Clone, Debug)]
pub struct Series<T>(Vec<(Time, T)>);

impl<T: Default> Default for Series<T> {
    fn default() -> Self {
        Self(vec![(Time::MIN / 2, T::default())])
    }
}

impl<T> Series<T> {
    pub fn push(&mut self, at: Time, value: T) {
        self.0.push((at, value));
    }

    pub fn set(&mut self, at: Time, value: T)
    where
        T: PartialEq,
    {
        if *self.now() != value {
            self.push(at, value);
        }
    }

    pub fn now(&self) -> &T {
        &self.0[self.0.len() - 1].1
    }

    /// Returns the values that were in force at any time from `start` on, oldest first.
    pub fn since(&self, start: Time) -> impl Iterator<Item = &T> {
        let first = self
            .0
            .partition_point(|(at, _)| *at < start)
            .saturating_sub(1);
        self.0[first..].iter().map(|(_, value)| value)
    }

    pub fn ever(&self, start: Time, holds: impl Fn(&T) -> bool) -> bool {
        self.since(start).any(holds)
    }

    pub fn always(&self, start: Time, holds: impl Fn(&T) -> bool) -> bool {
        self.since(start).all(holds)
    }

    /// Returns the first time at which a condition held.
    pub fn first(&self, holds: impl Fn(&T) -> bool) -> Option<Time> {
        self.0
            .iter()
            .find(|(_, value)| holds(value))
            .map(|(at, _)| *at)
    }

    /// Returns the start and the end of each period in which a condition held, latest first. One that lasts ends at `Time::MAX`.
    pub fn periods(&self, holds: impl Fn(&T) -> bool) -> impl Iterator<Item = (Time, Time)> {
        let end = |index: usize| self.0.get(index + 1).map_or(Time::MAX, |(at, _)| *at);
        let entries = self.0.iter().enumerate().rev();
        entries
            .filter(move |(_, (_, value))| holds(value))
            .map(move |(index, (at, _))| (*at, end(index)))
    }
}
