//! Log levels as the resource BROKER_LOGGER (KIP-412; `RuntimeLoggerManager`). Changes last until the process ends.

use millrace_metadata::controller::ApiError;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::describe_configs::DescribeConfigsResourceResult;
use millrace_protocol::messages::incremental_alter_configs::AlterConfigsResource;
use millrace_service::logging::{LogLevels, ROOT, parse_level};
use tracing::level_filters::LevelFilter;

/// Kafka's `DYNAMIC_BROKER_LOGGER_CONFIG`.
const SOURCE: i8 = 6;
/// Crates that write log messages. Their modules are loggers, too.
const CRATES: [&str; 9] = [
    "millrace",
    "millrace_network",
    "millrace_partitions",
    "millrace_quorum",
    "millrace_log",
    "millrace_metadata",
    "millrace_coordinator",
    "millrace_protocol",
    "millrace_client",
];
const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// A logger and its new level; `None` for the level of the root logger.
type Change<'a> = (&'a str, Option<LevelFilter>);

pub(super) fn describe(levels: &LogLevels) -> Vec<DescribeConfigsResourceResult> {
    let mut all = levels.all();
    let root = all.first().map(|(_, level)| level.clone()).unwrap_or_default();
    for name in CRATES {
        if !all.iter().any(|(known, _)| known == name) {
            all.push((name.to_owned(), root.clone()));
        }
    }
    let entries = all.into_iter().map(|(name, level)| DescribeConfigsResourceResult {
        name,
        value: Some(level),
        config_source: SOURCE,
        ..DescribeConfigsResourceResult::default()
    });
    entries.collect()
}

/// Validates all changes of a resource, then applies them.
pub(super) fn alter(
    levels: &LogLevels,
    node_id: i32,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), ApiError> {
    let invalid = |text: String| ApiError::new(ErrorCode::INVALID_REQUEST, text);
    let name = &resource.resource_name;
    let id: i32 =
        name.parse().map_err(|_| invalid(format!("Node id must be an integer, but it is: {name}")))?;
    if id != node_id {
        return Err(invalid(format!("Unexpected node id. Expected {node_id}, but received {id}")));
    }
    let changes = resource.configs.iter().map(|config| {
        validate(levels, &config.name, config.config_operation, config.value.as_deref().unwrap_or_default())
    });
    let changes = changes.collect::<Result<Vec<Change<'_>>, ApiError>>()?;
    if !validate_only {
        for (logger, level) in changes {
            levels.set(logger, level);
            tracing::warn!(
                logger,
                "log level changed to {}",
                level.map_or_else(|| "the root's".to_owned(), |level| level.to_string())
            );
        }
    }
    Ok(())
}

fn validate<'a>(
    levels: &LogLevels,
    logger: &'a str,
    operation: i8,
    value: &str,
) -> Result<Change<'a>, ApiError> {
    let invalid = |text: String| ApiError::new(ErrorCode::INVALID_REQUEST, text);
    let invalid_config = |text: String| ApiError::new(ErrorCode::INVALID_CONFIG, text);
    match operation {
        SET | DELETE if !exists(levels, logger) => {
            Err(invalid_config(format!("Logger {logger} does not exist!")))
        }
        SET if !LEVELS.contains(&value) => Err(invalid_config(format!(
            "Cannot set the log level of {logger} to {value} as it is not a supported log level. Valid log levels are {}",
            LEVELS.join(", ")
        ))),
        SET => Ok((logger, Some(parse_level(value).map_err(invalid_config)?))),
        DELETE if logger == ROOT => {
            Err(invalid(format!("Removing the log level of the {ROOT} logger is not allowed")))
        }
        DELETE => Ok((logger, None)),
        APPEND => Err(invalid("APPEND operation is not allowed for the BROKER_LOGGER resource".to_owned())),
        SUBTRACT => {
            Err(invalid("SUBTRACT operation is not allowed for the BROKER_LOGGER resource".to_owned()))
        }
        other => Err(invalid(format!(
            "Unknown operation type {other} is not allowed for the BROKER_LOGGER resource"
        ))),
    }
}

fn exists(levels: &LogLevels, logger: &str) -> bool {
    let is_in_crate =
        |name: &str| logger.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"));
    logger == ROOT
        || CRATES.iter().any(|name| is_in_crate(name))
        || levels.all().iter().any(|(known, _)| known == logger)
}
