//! [`Latest`]: a value that is seldom replaced, and read without a lock.

use std::ops::Deref;
use std::sync::OnceLock;

/// Dereferences to the newest value. Earlier ones stay in memory, because they may still be borrowed.
#[derive(Debug)]
pub struct Latest<T> {
    value: T,
    next: OnceLock<Box<Self>>,
}

impl<T> Latest<T> {
    /// Starts with `value`.
    pub fn new(value: T) -> Self {
        Self { value, next: OnceLock::new() }
    }

    /// Makes `value` the newest value.
    pub fn replace(&self, value: T) {
        let mut new = Box::new(Self::new(value));
        while let Err(refused) = self.newest().next.set(new) {
            new = refused;
        }
    }

    fn newest(&self) -> &Self {
        let mut newest = self;
        while let Some(next) = newest.next.get() {
            newest = next;
        }
        newest
    }
}

impl<T> Deref for Latest<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.newest().value
    }
}
