//! A list that stores a single value inline.

use std::ops::Deref;

/// A list that mostly holds one value or none; those cost no allocation. Reads as a slice.
#[derive(Debug, Clone, Default)]
pub enum Few<T> {
    /// Nothing.
    #[default]
    None,
    /// One value.
    One(T),
    /// Any number of values.
    Many(Vec<T>),
}

impl<T> Few<T> {
    pub(super) fn push(&mut self, value: T) {
        *self = match std::mem::take(self) {
            Self::None => Self::One(value),
            Self::One(first) => Self::Many(vec![first, value]),
            Self::Many(mut all) => {
                all.push(value);
                Self::Many(all)
            }
        }
    }

    pub(super) fn append(&mut self, more: Self) {
        match (&mut *self, more) {
            (_, Self::None) => {}
            (Self::None, more) => *self = more,
            (_, Self::One(value)) => self.push(value),
            (_, Self::Many(values)) => values.into_iter().for_each(|value| self.push(value)),
        }
    }
}

impl<T> Deref for Few<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &Self::Target {
        match self {
            Self::None => &[],
            Self::One(value) => std::slice::from_ref(value),
            Self::Many(all) => all,
        }
    }
}
