//! Broker settings of quotas.

use super::super::def::ConfigType::Int;
use super::super::def::Validator::AtLeast;
use super::super::def::{ConfigDef, broker};

pub(super) static QUOTAS: &[ConfigDef] = &[
    broker(
        "quota.window.num",
        Int,
        Some("11"),
        AtLeast(1),
        "A client that was idle can use its quota of this many windows at once, less one.",
    ),
    broker(
        "quota.window.size.seconds",
        Int,
        Some("1"),
        AtLeast(1),
        "The length of a window of quota.window.num.",
    ),
    broker(
        "controller.quota.window.num",
        Int,
        Some("11"),
        AtLeast(1),
        "A client that was idle can use its controller_mutation_rate of this many windows at once.",
    ),
    broker(
        "controller.quota.window.size.seconds",
        Int,
        Some("1"),
        AtLeast(1),
        "The length of a window of controller.quota.window.num.",
    ),
];
