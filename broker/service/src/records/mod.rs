//! The operations that write and read records.

pub(crate) mod produce;
pub(crate) mod read;
pub(crate) mod reader;
