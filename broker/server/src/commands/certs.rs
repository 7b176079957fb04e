//! `millrace certs check`: runs the checks of a starting broker on its certificates.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use jiff::Timestamp;
use millrace_client::escape;
use millrace_network::{ListenerTls, TlsConfig};
use millrace_security::tls::Certificate;
use millrace_service::config::{Inputs, LiveConfig};

use super::{environment, usage_error};

#[derive(Debug, Subcommand)]
pub(super) enum Certs {
    /// Check the keystores and truststores of a broker, and show when they expire
    #[command(
        after_help = "Examples:\n  millrace certs check server.properties\n  millrace certs check server.properties --days 30"
    )]
    Check(Check),
}

#[derive(Debug, Args)]
pub(super) struct Check {
    /// Path to the broker's server.properties file
    #[arg(env = "MILLRACE_PROPERTIES")]
    properties: Option<PathBuf>,
    /// Override a setting; takes precedence over file and environment; can be repeated
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Fail if a certificate in a keystore expires within this many days
    #[arg(long, value_name = "DAYS")]
    days: Option<u16>,
}

impl Certs {
    pub(super) fn run(self) -> ExitCode {
        let Self::Check(Check { properties: file, overrides, days }) = self;
        let inputs = Inputs { file, environment: environment(), overrides, ..Inputs::default() };
        let configs = match LiveConfig::load_from(inputs) {
            Ok((config, _)) => config.load().tls.clone(),
            Err(errors) => return usage_error(&errors),
        };
        if configs.is_empty() {
            return usage_error(
                "no listener uses TLS; name the server.properties of a broker with an SSL listener",
            );
        }
        let mut status = ExitCode::SUCCESS;
        for config in configs {
            let listener = config.listener.clone();
            match check(config, days) {
                // The exit status is the same if the output is closed.
                Ok(text) => drop(write!(std::io::stdout(), "listener {listener}: valid\n{text}")),
                Err(reason) => {
                    eprintln!("error: listener {listener}: {}", escape::text(&reason));
                    status = ExitCode::FAILURE;
                }
            }
        }
        status
    }
}

fn check(config: TlsConfig, days: Option<u16>) -> Result<String, String> {
    let (listener, principals) = (config.listener.clone(), config.settings.principals.clone());
    let credentials = ListenerTls::load(config).map_err(|error| error.to_string())?.credentials();
    for warning in credentials.warnings() {
        eprintln!("warning: listener {listener}: {}", escape::text(&warning.to_string()));
    }
    let days_left = |certificate: &Certificate| {
        (certificate.not_after.cast_signed() - Timestamp::now().as_second()).div_euclid(24 * 3600)
    };
    let show = |it: &Certificate| format!("{}, until {} ({} days)", it.subject, it.expiry(), days_left(it));
    let mut rows = Vec::new();
    for certificate in credentials.chain() {
        if days.is_some_and(|days| days_left(certificate) < i64::from(days)) {
            return Err(format!("a certificate expires soon: {}", show(certificate)));
        }
        rows.push((if rows.is_empty() { "certificate" } else { "issued by" }, show(certificate)));
    }
    if let (Some(own), Some(last)) = (credentials.chain().first(), credentials.chain().last()) {
        rows.push(("hosts", own.hosts().join(", ")));
        rows.extend(principals.name(&own.subject).map(|name| ("principal", format!("User:{name}"))));
        rows.push(("clients need", last.issuer.clone()));
    }
    rows.extend(credentials.trusted().iter().map(|certificate| ("trusts", show(certificate))));
    Ok(rows.iter().fold(String::new(), |mut text, (name, value)| {
        let _ = writeln!(text, "  {name:<13} {}", escape::text(value));
        text
    }))
}
