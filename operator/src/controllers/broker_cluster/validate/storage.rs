//! Validates the storage of the spec and of pools.

use millrace_crds::StorageSpec;

use crate::model::quantity::bytes;

pub(super) fn why_invalid(storage: &StorageSpec) -> Option<String> {
    let Some(size) = bytes(&storage.size).filter(|size| *size > 0) else {
        return Some(format!("storage.size {:?} is not a quantity such as 10Gi", storage.size));
    };
    let max = storage.max_size.as_ref().filter(|max| bytes(max) < Some(size))?;
    Some(format!("storage.maxSize {max:?} must be a quantity of at least storage.size"))
}
