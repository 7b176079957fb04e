//! Chooses the brokers and the client settings of a command: options first, then variables, then the file of
//! `--command-config`, then the current profile.

use std::path::PathBuf;

use clap::Args;
use millrace_client::config::with_default_ports;

use super::profiles::{Profile, ProfileName, ProfileStore, SERVERS, profile_names};
use super::properties::{self, Properties, key_value};
use crate::terminal::failure::Failure;

pub(crate) const SERVERS_VARIABLE: &str = "MILLRACE_BOOTSTRAP_SERVER";
pub(crate) const PROFILE_VARIABLE: &str = "MILLRACE_PROFILE";
pub(crate) const DEFAULT_SERVER: &str = "127.0.0.1:9092";
pub(crate) const PASSWORD: &str = "sasl.password";
const USER: &str = "sasl.username";
const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
/// With other values, any server that answers at the saved address could get the password.
const TLS_KEYS: [&str; 2] = ["security.protocol", "ssl.endpoint.identification.algorithm"];

#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ConnectionArgs {
    /// Brokers to connect to; see `millrace options`
    // Not `env`, because clap would show the option as required in the usage.
    #[arg(short, long, value_name = "HOST:PORT,...", global = true)]
    pub(crate) bootstrap_server: Option<String>,
    /// Saved connection to use (default without an address: $MILLRACE_PROFILE, or the current profile)
    #[arg(long, value_name = "NAME", global = true, add = profile_names())]
    #[arg(hide_short_help = true, hide_long_help = true)]
    pub(crate) profile: Option<ProfileName>,
    /// Properties file with Kafka client settings
    #[arg(long, value_name = "FILE", global = true)]
    #[arg(hide_short_help = true, hide_long_help = true)]
    pub(crate) command_config: Option<PathBuf>,
    /// Kafka client setting, such as linger.ms=20; can be repeated
    #[arg(short = 'X', long = "property", value_name = "KEY=VALUE", global = true)]
    #[arg(value_parser = key_value, hide_short_help = true, hide_long_help = true)]
    pub(crate) properties: Vec<(String, String)>,
}

impl ConnectionArgs {
    /// The client settings with the brokers, and the profile that they come from.
    pub(crate) fn resolve(&self) -> Result<(Properties, Option<Profile>), Failure> {
        let mut properties = properties::load_for_client(self.command_config.as_deref())?;
        properties.extend(self.properties.iter().cloned());
        let profile = self.profile_name(properties.contains_key(SERVERS))?;
        let profile = profile.map(|name| ProfileStore::of_user()?.load(&name)).transpose()?;
        let servers =
            self.bootstrap_server.clone().or_else(|| servers_in_environment().filter(|_| profile.is_none()));
        properties.extend(servers.map(|servers| (SERVERS.to_owned(), servers)));
        if let Some(profile) = &profile {
            properties = with_overrides(profile, properties)?;
        }

        let mut properties = properties::without_placeholders(properties)?;
        let servers = with_default_ports(properties.get(SERVERS).map_or(DEFAULT_SERVER, String::as_str));
        properties.insert(SERVERS.to_owned(), servers);
        Ok((properties, profile))
    }

    /// Without `--profile`, the command in a hint would go to another cluster.
    pub(crate) fn extend_hint(&self, mut failure: Failure) -> Failure {
        if let (Some(name), Some(hint)) = (&self.profile, &mut failure.hint)
            && hint.contains("`millrace ")
            && !hint.contains("--profile")
        {
            *hint = format!("{hint} (for this cluster, add --profile {name})");
        }
        failure
    }

    /// With an address, only `--profile` selects a profile, so scripts do not depend on what their user has saved.
    fn profile_name(&self, has_servers: bool) -> Result<Option<ProfileName>, Failure> {
        if self.profile.is_some() || self.bootstrap_server.is_some() {
            return Ok(self.profile.clone());
        }
        match (std::env::var_os(PROFILE_VARIABLE), servers_in_environment()) {
            (Some(name), _) if name.is_empty() => Ok(None),
            (Some(_), Some(_)) => {
                Err(Failure::usage(format!("both {PROFILE_VARIABLE} and {SERVERS_VARIABLE} are set"))
                    .hint("unset one of them, or choose with --profile or --bootstrap-server"))
            }
            (Some(name), None) => {
                let name = name.to_string_lossy().parse::<ProfileName>();
                name.map(Some).map_err(|reason| Failure::usage(format!("{PROFILE_VARIABLE}: {reason}")))
            }
            (None, Some(_)) => Ok(None),
            (None, None) if has_servers && self.command_config.is_some() => Ok(None),
            (None, None) => match ProfileStore::of_user().map_or(Ok(None), |store| store.current())? {
                // A script for the local broker must not send its login to another cluster.
                Some(name) if self.command_config.is_some() => Err(Failure::usage(format!(
                    "--command-config may not be meant for the current profile '{name}'"
                ))
                .hint(format!("add --profile {name}, or --bootstrap-server HOST:PORT"))),
                current => Ok(current),
            },
        }
    }
}

pub(crate) fn servers_in_environment() -> Option<String> {
    std::env::var(SERVERS_VARIABLE).ok().filter(|servers| !servers.is_empty())
}

/// Refuses overrides that would send the profile's secrets to another address.
fn with_overrides(profile: &Profile, overrides: Properties) -> Result<Properties, Failure> {
    let refusal = |what: &str| {
        Failure::usage(format!("{what} does not belong to the {profile}")).hint(
            "a saved login goes only to its saved addresses; to connect without it, pass --bootstrap-server and no --profile",
        )
    };
    let servers = with_default_ports(overrides.get(SERVERS).unwrap_or(&profile.servers));
    if let Some(other) =
        servers.split(',').find(|server| !profile.servers.split(',').any(|saved| saved == *server))
    {
        return Err(refusal(&format!("the address '{other}'")));
    }
    let tls_keys = TLS_KEYS.into_iter().filter(|_| profile.protocol() == "SASL_SSL");
    for key in tls_keys.chain([TOKEN_URL]) {
        if overrides.get(key).is_some_and(|value| profile.properties.get(key) != Some(value)) {
            return Err(refusal(&format!("this {key}")));
        }
    }
    let mut properties = profile.properties.clone();
    // Java and librdkafka have different keys for a login, and an override replaces both.
    for (key, other) in [(JAAS, USER), (JAAS, PASSWORD), (USER, JAAS), ("sasl.mechanisms", "sasl.mechanism")]
    {
        if overrides.contains_key(key) {
            properties.remove(other);
        }
    }
    properties.extend(overrides);
    properties.insert(SERVERS.to_owned(), servers);
    Ok(properties)
}
