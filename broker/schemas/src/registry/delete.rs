//! Soft deletion hides a version, but keeps its schema readable by id. Only then can it be deleted permanently.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Call, Error, Permission, Registry, Result, error, request};

impl Call<'_> {
    pub(super) fn delete_subject(&mut self, subject: &str) -> Result<Value> {
        self.require(Permission::Delete, Some(subject))?;
        self.check_writable(Some(subject))?;
        let is_permanent = self.query.flag("permanent");
        let (last, _) = self.find(subject, None, true)?;
        match (is_permanent, self.find(subject, None, false).is_ok()) {
            (true, true) => {
                let message =
                    format!("Subject '{subject}' was not deleted first before being permanently deleted");
                return Err(Error::new(error::SUBJECT_NOT_SOFT_DELETED, message));
            }
            (false, false) => {
                let message =
                    format!("Subject '{subject}' was soft deleted. Set permanent=true to delete permanently");
                return Err(Error::new(error::SUBJECT_SOFT_DELETED, message));
            }
            _ => {}
        }
        let numbers: BTreeSet<_> = self.registry.versions_of(subject, is_permanent).map(|it| it.0).collect();
        self.check_unreferenced(subject, &numbers, is_permanent)?;
        if is_permanent {
            self.remove(subject, &numbers);
        } else {
            self.records.push(Registry::delete_subject_record(subject, last));
        }
        Ok(json!(numbers))
    }

    pub(super) fn delete_version(&mut self, subject: &str, version: &str) -> Result<Value> {
        self.require(Permission::Delete, Some(subject))?;
        self.check_writable(Some(subject))?;
        let (is_permanent, number) = (self.query.flag("permanent"), request::version(version)?);
        let (number, version) = self.find(subject, number, is_permanent || number.is_some())?;
        if is_permanent != version.is_deleted {
            let (code, reason) = if is_permanent {
                (error::VERSION_NOT_SOFT_DELETED, "was not deleted first before being permanently deleted")
            } else {
                (error::VERSION_SOFT_DELETED, "was soft deleted. Set permanent=true to delete permanently")
            };
            return Err(Error::new(code, format!("Subject '{subject}' Version {number} {reason}")));
        }
        self.check_usable_without(subject, number)?;
        let numbers = BTreeSet::from([number]);
        self.check_unreferenced(subject, &numbers, is_permanent)?;
        if is_permanent {
            self.remove(subject, &numbers);
        } else {
            self.records.push(self.registry.schema_record(subject, number, &version.stored, true));
        }
        Ok(json!(number))
    }

    /// A soft-deleted schema is still read by its id, so it needs its references too.
    fn check_unreferenced(&self, subject: &str, numbers: &BTreeSet<i32>, is_permanent: bool) -> Result<()> {
        let mut referrers = self.registry.referrers(subject, numbers);
        let remaining = referrers.find(|((from, number, version), _)| {
            (is_permanent || !version.is_deleted) && !(*from == subject && numbers.contains(number))
        });
        let Some(((_, _, referrer), number)) = remaining else { return Ok(()) };
        let (id, how) = (referrer.stored.id, if is_permanent { " permanently" } else { "" });
        let message = format!(
            "The schema with the id {id} refers to version {number} of '{subject}'. Delete it{how} first."
        );
        Err(Error::new(error::REFERENCED, message))
    }

    /// The settings of a subject end with its last version.
    fn remove(&mut self, subject: &str, numbers: &BTreeSet<i32>) {
        self.records
            .extend(numbers.iter().flat_map(|number| self.registry.version_tombstones(subject, *number)));
        if self.registry.versions_of(subject, true).count() == numbers.len() && !subject.is_empty() {
            self.records.extend(
                ["CONFIG", "MODE"]
                    .into_iter()
                    .flat_map(|it| self.registry.setting_records(it, subject, None)),
            );
        }
    }
}
