//! Observes a user on the brokers, and carries out the plan.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_client::{Admin, Client, ClientConfig, ClientError, QuotaEntity, QuotaMatch, Target};
use millrace_metadata::acls::AclFilter;
use millrace_protocol::messages::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use millrace_protocol::{ApiKey, ErrorCode};
use millrace_security::sasl::{SaltedPassword, ScramHash};

use super::plan::{UserChange, UserObservation, plan};
use super::secret::{ClientSettings, Credential};
use super::validate::{QUOTAS, Quotas, ValidatedUser, principal};
use crate::kafka::acls;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct ApplyOutcome {
    pub applied: Vec<UserChange>,
    /// Why a change or the login has failed.
    pub error: Option<ClientError>,
}

/// Without `wrong_passwords`: brokers never return a credential, so [`apply`] tries it.
pub(crate) async fn observe(admin: &Admin, name: &str) -> Result<UserObservation, ClientError> {
    let filter = acls::of_principal(principal(name));
    let (passwords, acls, quotas) = tokio::try_join!(
        passwords(admin, name),
        acls::describe(admin, &filter),
        quotas(admin, QuotaMatch::Name(name))
    )?;
    Ok(UserObservation { passwords, wrong_passwords: BTreeSet::new(), acls, quotas })
}

async fn passwords(admin: &Admin, name: &str) -> Result<BTreeSet<ScramHash>, ClientError> {
    let request =
        DescribeUserScramCredentialsRequest { users: Some(vec![UserName { name: name.to_owned() }]) };
    let response = admin.client().send(Target::Any, request).await?;
    let mut codes = response.results.iter().map(|result| result.error_code).chain([response.error_code]);
    if let Some(code) = codes.find(|code| code.is_err() && *code != ErrorCode::RESOURCE_NOT_FOUND) {
        let (api, subject) = (ApiKey::DescribeUserScramCredentials, format!("user {name}"));
        return Err(ClientError::Api { api, code, message: None, subject });
    }
    let credentials = response.results.iter().flat_map(|result| &result.credential_infos);
    Ok(credentials.filter_map(|credential| ScramHash::from_id(credential.mechanism)).collect())
}

/// The quotas of one user, or the defaults for all.
pub(crate) async fn quotas(admin: &Admin, user: QuotaMatch<'_>) -> Result<Quotas, ClientError> {
    let described = admin.describe_client_quotas(&[(QuotaEntity::USER, user)]).await?;
    Ok(described.into_values().next().unwrap_or_default())
}

/// Makes the brokers match the user, and checks that its credential logs in. If all is well, it writes nothing.
/// With `closes_connections`, a password that replaces another one closes the connections of that one.
pub(crate) async fn apply(
    admin: &Admin,
    user: &ValidatedUser,
    settings: &ClientSettings,
    mut observed: UserObservation,
    closes_connections: bool,
) -> ApplyOutcome {
    let mut outcome = ApplyOutcome::default();
    if matches!(settings.credential, Credential::Password(_)) {
        for &hash in &observed.passwords {
            let login = if settings.is_new { None } else { Some(log_in(settings, hash).await) };
            match login {
                Some(Ok(())) => {}
                // The listener does not work. That must not delay changes of ACLs.
                Some(Err(error)) if error.code() != Some(ErrorCode::SASL_AUTHENTICATION_FAILED) => {
                    outcome.error = Some(error);
                    break;
                }
                _ => drop(observed.wrong_passwords.insert(hash)),
            }
        }
    }
    let closes_connections = closes_connections && !observed.wrong_passwords.is_empty();
    for change in plan(user, &observed) {
        if let Err(error) =
            execute(admin, &user.name, &settings.credential, &change, closes_connections).await
        {
            return ApplyOutcome { error: Some(error), ..outcome };
        }
        outcome.applied.push(change);
    }
    let is_unchecked = matches!(settings.credential, Credential::Certificate(..))
        || outcome.applied.iter().any(|change| matches!(change, UserChange::SetPassword(_)));
    if is_unchecked && outcome.error.is_none() {
        outcome.error = log_in(settings, ScramHash::Sha512).await.err();
    }
    outcome
}

pub(super) async fn execute(
    admin: &Admin,
    name: &str,
    credential: &Credential,
    change: &UserChange,
    closes_connections: bool,
) -> Result<(), ClientError> {
    match change {
        UserChange::SetPassword(hash) => {
            let Credential::Password(password) = credential else { return Ok(()) };
            let salted = SaltedPassword::replacement(*hash, password.expose(), closes_connections);
            admin.set_password(name, &salted.map_err(ClientError::Usage)?).await
        }
        UserChange::DeletePassword(hash) => delete_password(admin, name, *hash).await,
        UserChange::CreateAcls(missing) => acls::create(admin, missing).await,
        UserChange::DeleteAcls(unlisted) => {
            acls::delete(admin, &Vec::from_iter(unlisted.iter().cloned().map(AclFilter::from))).await
        }
        UserChange::AlterQuotas(quotas) => {
            let changes = Vec::from_iter(quotas.iter().map(|(key, value)| (key.as_str(), *value)));
            admin.alter_client_quotas(&QuotaEntity::user(name), &changes).await
        }
    }
}

async fn delete_password(admin: &Admin, name: &str, hash: ScramHash) -> Result<(), ClientError> {
    match admin.delete_password(name, hash).await {
        Err(error) if error.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => Ok(()),
        deleted => deleted,
    }
}

/// Connects with the settings that applications get.
async fn log_in(settings: &ClientSettings, hash: ScramHash) -> Result<(), ClientError> {
    let mut config = ClientConfig::from_properties(settings.java(hash))?;
    config.client_id = "millrace-operator".to_owned();
    (config.timeouts.request, config.timeouts.api) = (LOGIN_TIMEOUT, LOGIN_TIMEOUT);
    let admin = Admin::new(Client::new(config)?);
    let described = admin.describe_cluster().await;
    admin.client().close();
    described.map(drop)
}

/// Removes the ACLs, passwords and quotas of a user. It does not ask first which ones exist: a broker that is behind would
/// hide them for good.
pub(crate) async fn remove(admin: &Admin, name: &str) -> Result<(), ClientError> {
    acls::delete(admin, &[acls::of_principal(principal(name))]).await?;
    for hash in ScramHash::ALL {
        delete_password(admin, name, hash).await?;
    }
    admin.alter_client_quotas(&QuotaEntity::user(name), &QUOTAS.map(|(_, key)| (key, None))).await
}
