//! Tests the alerts with promtool (`alerts.yaml`).

use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_tests::paths;
use serde_yaml::Value;

use crate::rendered::{template, text};

fn promtool(directory: &Path, arguments: &[&str]) {
    let output =
        Command::new(paths::tool("promtool")).args(arguments).current_dir(directory).output().unwrap();
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{out}{err}");
}

/// Writes the rules of a release to a file; `None` if a tool is missing.
fn write_rules(to: &Path, flags: &[&str]) -> Option<PathBuf> {
    let flags = [&["--show-only", "templates/prometheusrule.yaml"], flags].concat();
    let rendered = text(&template(&flags)?);
    let rule: Value = serde_yaml::from_str(&rendered).unwrap();
    let file = to.join("rules.yaml");
    std::fs::write(&file, serde_yaml::to_string(&rule["spec"]).unwrap()).unwrap();
    Some(file)
}

#[test]
fn alerts_fire_only_for_their_condition() {
    let directory = tempfile::tempdir().unwrap();
    if write_rules(directory.path(), &["--values", "ci/full-values.yaml"]).is_none() {
        return;
    }
    let tests = paths::repository().join("operator/tests/chart/alerts.yaml");
    std::fs::copy(tests, directory.path().join("alerts.yaml")).unwrap();
    promtool(directory.path(), &["test", "rules", "alerts.yaml"]);
}

/// On-call engineers follow `runbook_url` from the alert.
#[test]
fn each_alert_has_a_section_in_the_runbook_and_a_test() {
    let directory = tempfile::tempdir().unwrap();
    let Some(file) = write_rules(directory.path(), &["--values", "ci/full-values.yaml"]) else { return };
    let read = |path: &str| std::fs::read_to_string(paths::repository().join(path)).unwrap();
    let (runbook, tests) = (read("charts/millrace/RUNBOOK.md"), read("operator/tests/chart/alerts.yaml"));
    let rules: Value = serde_yaml::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
    let alerts = rules["groups"][0]["rules"].as_sequence().unwrap();
    assert!(alerts.len() > 10, "{alerts:?}");
    for alert in alerts {
        let name = alert["alert"].as_str().unwrap();
        // GitHub's anchors of headings have small letters.
        let anchor = format!("/blob/main/charts/millrace/RUNBOOK.md#{}", name.to_lowercase());
        let url = alert["annotations"]["runbook_url"].as_str().unwrap();
        assert!(url.ends_with(&anchor), "{name}: {url}");
        assert!(runbook.contains(&format!("\n### {name}\n")), "{name} is not in the runbook");
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} has no test");
    }
}

#[test]
fn the_rules_are_valid_without_optional_alerts() {
    let directory = tempfile::tempdir().unwrap();
    for flags in ["metrics.rules.enabled=true", "metrics.rules.enabled=true,metrics.rules.lagSeconds=0"] {
        let Some(file) = write_rules(directory.path(), &["--set", flags]) else { return };
        promtool(directory.path(), &["check", "rules", &file.display().to_string()]);
    }
}
