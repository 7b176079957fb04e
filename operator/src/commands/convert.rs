//! `millrace-operator convert`: turns Strimzi's resources into Millrace's.

mod strimzi;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, ValueEnum};

use self::strimzi::{Difference, Options, Severity, cluster_name, convert, to_yaml};
use super::check::print_findings;
use super::{print, print_error};
use crate::commands::check::checker::{Checker, Finding, invalid_configs};
use crate::manifests;

#[derive(Debug, Args)]
pub(super) struct ConvertArgs {
    /// Files or directories with Strimzi's manifests; - for standard input
    #[arg(short, long = "filename", required = true)]
    filename: Vec<PathBuf>,
    /// Kinds of differences to accept, comma-separated
    #[arg(long, value_enum, value_delimiter = ',')]
    accept: Vec<Difference>,
    /// Give a cluster another name, so that it can run beside Strimzi's
    #[arg(long, value_name = "OLD=NEW", value_parser = pair)]
    rename: Vec<(String, String)>,
    /// Name or address at which clients reach the nodes, for listeners of type nodeport
    #[arg(long, value_name = "HOST")]
    node_host: Option<String>,
    /// Take the running Kafka over with its records and clients, instead of describing an empty cluster
    #[arg(long, requires = "rename")]
    take_over: bool,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(old, new)| (old.to_owned(), new.to_owned())).ok_or("expected OLD=NEW")
}

/// Prints the resources only if there is no error, so that they can be piped to kubectl.
pub(super) fn run(args: ConvertArgs) -> anyhow::Result<ExitCode> {
    let options = Options {
        names: args.rename.into_iter().collect(),
        node_host: args.node_host,
        is_takeover: args.take_over,
    };
    let manifests = manifests::read(&args.filename)?;
    for old in options.names.keys() {
        let is_known = manifests
            .iter()
            .any(|it| cluster_name(it) == old || it.kind() == "Kafka" && it.key().name == *old);
        anyhow::ensure!(is_known, "--rename: the input has no cluster {old}");
    }
    let conversion = convert(&manifests, &options);
    let (mut notes, mut errors, mut unaccepted) = (Vec::new(), Vec::new(), BTreeSet::new());
    let labelled = |label: &str, finding: Finding| Finding {
        message: format!("{label}: {}", finding.message),
        ..finding
    };
    let name = |difference: Difference| {
        difference.to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default()
    };
    let mut is_invalid = false;
    for (severity, finding) in conversion.remarks {
        match severity {
            Severity::Note => notes.push(finding),
            Severity::Differs(it) if args.accept.contains(&it) => {
                notes.push(labelled(&format!("accepted ({})", name(it)), finding))
            }
            Severity::Differs(it) => {
                unaccepted.insert(it);
                errors.push(labelled(&format!("error ({})", name(it)), finding));
            }
            Severity::Error => {
                is_invalid = true;
                errors.push(labelled("error", finding));
            }
        }
    }
    if !is_invalid {
        let mut findings = Checker::new()?.check(&conversion.manifests, &[]);
        findings.extend(invalid_configs(&conversion.manifests));
        is_invalid = !findings.is_empty();
        errors.extend(findings.into_iter().map(|finding| labelled("error in the result", finding)));
    }
    print_findings(&notes)?;
    print_findings(&errors)?;
    anyhow::ensure!(!is_invalid, "nothing was converted; correct the errors above");
    let accept = Vec::from_iter(unaccepted.iter().chain(&args.accept).map(|it| name(*it))).join(",");
    anyhow::ensure!(
        unaccepted.is_empty(),
        "nothing was converted; if the differences above are acceptable, pass --accept {accept}"
    );
    anyhow::ensure!(!conversion.manifests.is_empty(), "found no Kafka, KafkaTopic or KafkaUser to convert");
    if conversion.manifests.iter().any(|it| it.kind() == "Topic") {
        print_error(
            "warning: Strimzi deletes the topic of a KafkaTopic that is removed; annotate the \
             KafkaTopics with strimzi.io/managed=false before you remove them",
        );
        print_error(
            "note: unlike Strimzi, Millrace keeps the topic of a Topic that is removed, unless \
             you set deletionPolicy: Delete",
        );
    }
    print(std::io::stdout(), &String::from_iter(conversion.manifests.iter().map(|it| to_yaml(&it.value))))?;
    Ok(ExitCode::SUCCESS)
}
