//! Invalid defaults and options. They keep a new schema out of the registry, but a stored schema with them still parses.

use std::collections::BTreeSet;

const FLAWS_MAX: usize = 1000;

/// Each description names its place but no line, so it is the same in the next version of a schema.
#[derive(Clone, Default)]
pub(crate) struct Flaws(BTreeSet<String>);

impl Flaws {
    pub(crate) fn add(&mut self, description: String) {
        if self.0.len() < FLAWS_MAX {
            self.0.insert(description);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A flaw that `earlier` does not have.
    pub(crate) fn added_since<'a>(&'a self, earlier: &'a Self) -> Option<&'a String> {
        self.0.difference(&earlier.0).next()
    }
}
