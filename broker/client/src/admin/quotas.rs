//! Quotas of users, client ids and addresses (KIP-546).

use std::collections::BTreeMap;

use millrace_protocol::ApiKey;
use millrace_protocol::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntry, EntityData, OpData,
};
use millrace_protocol::messages::describe_client_quotas::{ComponentData, DescribeClientQuotasRequest};

use super::{Admin, missing_result};
use crate::client::Target;
use crate::error::ClientError;

/// The owner of quotas: a name for each of its types. `None` is the default for all names.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<String, Option<String>>);

impl QuotaEntity {
    /// The type of users. Their names have no `User:` in front.
    pub const USER: &str = "user";
    /// The type of client ids.
    pub const CLIENT_ID: &str = "client-id";
    /// The type of addresses.
    pub const IP: &str = "ip";

    /// A user, with all of its client ids.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(BTreeMap::from([(Self::USER.to_owned(), Some(name.to_owned()))]))
    }
}

/// The names of one entity type that [`Admin::describe_client_quotas`] selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QuotaMatch<'a> {
    /// This name.
    Name(&'a str),
    /// The default.
    Default,
    /// All names, and the default.
    Any,
}

impl Admin {
    /// The quotas by key, such as `producer_byte_rate`, of the entities that have exactly the types in `filter`.
    /// `[(QuotaEntity::USER, QuotaMatch::Any)]` selects all users.
    ///
    /// # Errors
    /// If no broker is reachable, the filter is invalid, or the caller lacks DESCRIBE_CONFIGS on the cluster.
    pub async fn describe_client_quotas(
        &self,
        filter: &[(&str, QuotaMatch<'_>)],
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        let component = |&(entity_type, names): &(&str, QuotaMatch<'_>)| {
            let (match_type, r#match) = match names {
                QuotaMatch::Name(name) => (0, Some(name.to_owned())),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };
            ComponentData { entity_type: entity_type.to_owned(), match_type, r#match }
        };
        let request = |_| DescribeClientQuotasRequest {
            components: filter.iter().map(component).collect(),
            strict: true,
        };
        self.send(Target::Any, request, |response| {
            let api = ApiKey::DescribeClientQuotas;
            ClientError::check_with(api, response.error_code, response.error_message, "quotas")?;
            let entries = response.entries.into_iter().flatten().map(|entry| {
                let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
                let values = entry.values.into_iter().map(|value| (value.key, value.value));
                (QuotaEntity(entity.collect()), values.collect())
            });
            Ok(entries.collect())
        })
        .await
    }

    /// Sets quotas of an entity by key, all or none. `None` removes a quota, if it exists. Other keys do not change.
    ///
    /// # Errors
    /// If no broker is reachable, the caller lacks ALTER_CONFIGS on the cluster, or the controller rejects a value.
    pub async fn alter_client_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<(), ClientError> {
        let entity = entity.0.clone().into_iter();
        let ops = changes.iter().map(|&(key, value)| OpData {
            key: key.to_owned(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
        });
        let entry = AlterClientQuotasRequestEntry {
            entity: entity
                .map(|(entity_type, entity_name)| EntityData { entity_type, entity_name })
                .collect(),
            ops: ops.collect(),
        };
        let request = |_| AlterClientQuotasRequest { entries: vec![entry.clone()], validate_only: false };
        self.send(Target::Any, request, |mut response| {
            let Some(result) = response.entries.pop() else { return missing_result() };
            ClientError::check_with(
                ApiKey::AlterClientQuotas,
                result.error_code,
                result.error_message,
                "quotas",
            )
        })
        .await
    }
}
