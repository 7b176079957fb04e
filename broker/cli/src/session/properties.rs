//! Settings from `.properties` files and from `KEY=VALUE` arguments.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_client::config::providers::{self, Providers};
use millrace_client::config::{file, is_for_other_client, secrets};
use millrace_client::text;

use crate::terminal::failure::Failure;

pub(crate) type Properties = BTreeMap<String, String>;

/// Reads a `.properties` file; without a path there are no properties.
pub(crate) fn load(path: Option<&Path>) -> Result<Properties, Failure> {
    let Some(path) = path else { return Ok(Properties::new()) };
    let text = text::read_lossy(path).map_err(|error| Failure::file(path, &error))?;
    let properties =
        file::parse(&text).map_err(|error| Failure::new(format!("{}:{error}", path.display())))?;
    Ok(properties.into_iter().map(|(_, key, value)| (key, value)).collect())
}

/// As [`load`], without the settings that the file has for other clients.
pub(crate) fn load_for_client(path: Option<&Path>) -> Result<Properties, Failure> {
    Ok(load(path)?.into_iter().filter(|(key, _)| !is_for_other_client(key)).collect())
}

/// Applies `config.providers` to the settings of a client. Those of other clients stay as they are, for a warning.
pub(crate) fn without_placeholders(properties: Properties) -> Result<Properties, Failure> {
    let (declarations, others): (Properties, Properties) =
        properties.into_iter().partition(|(key, _)| providers::is_declaration(key));
    let variable = |name: &str| std::env::var(name).ok();
    let providers = Providers::new(declarations, &variable);
    let resolve = |(key, value): (String, String)| match providers.resolve(&value) {
        Ok(value) => Ok((key, value)),
        Err(_) if is_for_other_client(&key) => Ok((key, value)),
        Err(reason) => Err(Failure::usage(format!("{}: {reason}", secrets::only_key(&key)))),
    };
    others.into_iter().map(resolve).collect()
}

/// The text of a `.properties` file. It is ASCII, so that Java reads the same values.
pub(crate) fn to_text(properties: &Properties) -> String {
    let escaped = |text: &str, special: &[u8]| -> String {
        let units = text.encode_utf16().enumerate().map(|(at, unit)| match u8::try_from(unit) {
            Ok(b'\n') => r"\n".to_owned(),
            Ok(byte) if special.contains(&byte) || (at, byte) == (0, b' ') => {
                format!(r"\{}", char::from(byte))
            }
            Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
            _ => format!(r"\u{unit:04x}"),
        });
        units.collect()
    };
    properties
        .iter()
        .map(|(key, value)| escaped(key, br"\ =:#!") + "=" + &escaped(value, br"\") + "\n")
        .collect()
}

/// Parses an argument such as `acks=all`. The value may contain more equals signs.
pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            check_secrets(key, value).map(|()| (key.to_owned(), value.to_owned()))
        }
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Rejects an argument whose secret is in the wrong place, where later messages would show it.
pub(crate) fn check_secrets(key: &str, value: &str) -> Result<(), String> {
    if secrets::hidden(key.trim()) != key.trim() {
        return Err("expected an equals sign after the key".to_owned());
    }
    secrets::check_value(key, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_connect_worker_gives_only_its_own_settings() {
        let text = "bootstrap.servers=a:1\nconfig.providers=vault\nssl.endpoint.identification.algorithm=https\n\
                    producer.ssl.endpoint.identification.algorithm=https\nconsumer.sasl.jaas.config=${vault:kafka:login}\n\
                    admin.retries=1\nrestore.consumer.max.poll.records=1";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let own = without_placeholders(load_for_client(Some(file.path())).unwrap()).unwrap();
        let typed = Properties::from([("producer.acks".to_owned(), "all".to_owned())]);
        assert_eq!(without_placeholders(typed.clone()).unwrap(), typed, "an argument gets a warning");
        assert_eq!(
            Vec::from_iter(own.keys()),
            ["bootstrap.servers", "ssl.endpoint.identification.algorithm"]
        );
    }

    #[test]
    fn parses_arguments() {
        assert_eq!(key_value("key.separator= = "), Ok(("key.separator".to_owned(), " = ".to_owned())));
        assert!(key_value("=b").is_err() && key_value("a").is_err());
    }
}
