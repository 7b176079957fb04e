//! Checks of the workspace: dependencies between crates, and source files.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use millrace_tests::paths;

/// Each crate with the workspace crates that it may depend on.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    ("millrace-protocol-derive", &[]),
    ("millrace-protocol", &["millrace-protocol-derive"]),
    ("millrace-security", &[]),
    ("millrace-log", &["millrace-protocol"]),
    ("millrace-metadata", &["millrace-protocol", "millrace-security"]),
    ("millrace-monitoring", &["millrace-protocol"]),
    ("millrace-coordinator", &["millrace-metadata", "millrace-monitoring", "millrace-protocol"]),
    ("millrace-replication", &["millrace-protocol"]),
    ("millrace-client", &["millrace-monitoring", "millrace-protocol", "millrace-security"]),
    (
        "millrace-mirror",
        &["millrace-client", "millrace-http", "millrace-metadata", "millrace-protocol", "millrace-schemas"],
    ),
    (
        "millrace-cli",
        &[
            "millrace-client",
            "millrace-coordinator",
            "millrace-log",
            "millrace-metadata",
            "millrace-mirror",
            "millrace-monitoring",
            "millrace-protocol",
            "millrace-schemas",
            "millrace-security",
            "millrace-storage",
        ],
    ),
    (
        "millrace-storage",
        &[
            "millrace-client",
            "millrace-log",
            "millrace-metadata",
            "millrace-protocol",
            "millrace-runtime",
            "millrace-security",
        ],
    ),
    ("millrace-schemas", &[]),
    ("millrace-runtime", &[]),
    (
        "millrace-network",
        &[
            "millrace-client",
            "millrace-http",
            "millrace-log",
            "millrace-metadata",
            "millrace-protocol",
            "millrace-runtime",
            "millrace-security",
        ],
    ),
    (
        "millrace-quorum",
        &[
            "millrace-client",
            "millrace-log",
            "millrace-metadata",
            "millrace-network",
            "millrace-protocol",
            "millrace-replication",
            "millrace-runtime",
        ],
    ),
    (
        "millrace-partitions",
        &[
            "millrace-client",
            "millrace-log",
            "millrace-metadata",
            "millrace-network",
            "millrace-protocol",
            "millrace-replication",
            "millrace-runtime",
            "millrace-storage",
        ],
    ),
    (
        "millrace-service",
        &[
            "millrace-client",
            "millrace-coordinator",
            "millrace-http",
            "millrace-log",
            "millrace-metadata",
            "millrace-monitoring",
            "millrace-network",
            "millrace-partitions",
            "millrace-protocol",
            "millrace-quorum",
            "millrace-replication",
            "millrace-runtime",
            "millrace-schemas",
            "millrace-security",
            "millrace-storage",
        ],
    ),
    (
        "millrace-web",
        &[
            "millrace-client",
            "millrace-coordinator",
            "millrace-http",
            "millrace-log",
            "millrace-metadata",
            "millrace-monitoring",
            "millrace-network",
            "millrace-partitions",
            "millrace-protocol",
            "millrace-runtime",
            "millrace-schemas",
            "millrace-security",
            "millrace-service",
        ],
    ),
    (
        "millrace",
        &[
            "millrace-cli",
            "millrace-client",
            "millrace-coordinator",
            "millrace-http",
            "millrace-log",
            "millrace-metadata",
            "millrace-network",
            "millrace-partitions",
            "millrace-protocol",
            "millrace-quorum",
            "millrace-replication",
            "millrace-runtime",
            "millrace-schemas",
            "millrace-security",
            "millrace-service",
            "millrace-storage",
            "millrace-web",
        ],
    ),
    ("millrace-http", &[]),
    ("millrace-crds", &[]),
    (
        "millrace-operator",
        &[
            "millrace-client",
            "millrace-crds",
            "millrace-http",
            "millrace-metadata",
            "millrace-monitoring",
            "millrace-protocol",
            "millrace-schemas",
            "millrace-security",
        ],
    ),
];

/// Gives the tests of each crate the same features.
const TEST_FEATURES: &str = "millrace-test-features";

/// The modules of the service. Each may use only those before it.
const SERVICE_MODULES: &[&str] = &[
    "logging",
    "traffic",
    "metrics",
    "config",
    "metadata",
    "authorization",
    "quotas",
    "controller",
    "leader",
    "coordinators",
    "handled",
    "principal",
    "throttling",
    "registry",
    "append",
    "share",
    "node",
    "backup::status",
    "backup::progress",
    "service",
    "backup",
    "sender",
    "produce",
    "read",
    "reader",
    "expiry",
    "crowded_disks",
    "records",
    "receive",
    "lag",
    "groups",
    "growth",
    "jobs",
    "queues",
    "report",
    "schemas",
    "lib",
];

/// The modules of the server. Each may use only those before it.
const SERVER_MODULES: &[&str] = &[
    "allocator",
    "cgroup",
    "descriptors",
    "lifecycle",
    "replication",
    "watchdog",
    "requests",
    "startup",
    "commands",
    "simulation",
    "lib",
    "main",
];

/// May depend on every crate, and every crate's tests may depend on it.
const TESTS: &str = "millrace-tests";

struct Dependency {
    user: String,
    used: String,
    for_tests_only: bool,
}

fn metadata() -> serde_json::Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["metadata", "--format-version", "1", "--no-deps"]).current_dir(paths::repository());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn crates(metadata: &serde_json::Value) -> BTreeSet<String> {
    let packages = metadata["packages"].as_array().unwrap();
    packages.iter().map(|package| package["name"].as_str().unwrap().to_owned()).collect()
}

fn dependencies(metadata: &serde_json::Value) -> Vec<Dependency> {
    let ours = crates(metadata);
    let mut found = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = dependency["name"].as_str().unwrap();
            if ours.contains(used) {
                found.push(Dependency {
                    user: package["name"].as_str().unwrap().to_owned(),
                    used: used.to_owned(),
                    for_tests_only: dependency["kind"] == "dev",
                });
            }
        }
    }
    found
}

#[test]
fn crate_dependencies_are_allowed() {
    let metadata = metadata();
    let allowed_dependencies: BTreeMap<_, _> = DEPENDENCIES.iter().copied().collect();
    let unknown: Vec<_> = crates(&metadata)
        .into_iter()
        .filter(|name| {
            ![TESTS, TEST_FEATURES].contains(&&**name) && !allowed_dependencies.contains_key(&**name)
        })
        .collect();
    assert!(unknown.is_empty(), "missing in ARCHITECTURE.md and in this test: {unknown:?}");

    let mut forbidden = Vec::new();
    for Dependency { user, used, for_tests_only } in dependencies(&metadata) {
        let allowed = user == TESTS
            || allowed_dependencies[&*user].contains(&&*used)
            || (for_tests_only
                && [TESTS, TEST_FEATURES, "millrace-protocol", "millrace-log", "millrace-metadata"]
                    .contains(&&*used));
        if !allowed {
            forbidden.push(format!("{user} -> {used}"));
        }
    }
    assert!(forbidden.is_empty(), "dependencies that ARCHITECTURE.md does not list: {forbidden:?}");
}

/// kafka-protocol allocates whatever array length a request claims, so the broker must not use it.
#[test]
fn kafka_protocol_is_a_dev_dependency_only() {
    let metadata = metadata();
    for package in metadata["packages"].as_array().unwrap() {
        for dependency in package["dependencies"].as_array().unwrap() {
            assert!(
                dependency["name"] != "kafka-protocol" || dependency["kind"] == "dev",
                "{} uses kafka-protocol outside its tests",
                package["name"]
            );
        }
    }
}

/// The features of each crate in a build of these packages, by its name and version.
fn features_in_build(packages: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(["tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}|{f}|"]);
    command.args(packages.iter().map(|package| format!("--package={package}")));
    command.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION").current_dir(paths::repository());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    let crates = text.lines().filter_map(|line| line.rsplit_once('|')?.0.split_once('|'));
    crates.map(|(name, features)| (name.into(), features.split(',').map(String::from).collect())).collect()
}

/// `make` builds both programs together, which unites their features. `cargo install` and pip build one alone.
#[test]
fn a_program_behaves_the_same_if_it_is_built_alone() {
    // These crates and features only add items, or group other features.
    const ADDITIONS: &str = "clap/unstable-ext clap_builder/unstable-ext either futures-channel futures-util \
        getrandom/std getrandom/sys_rng hyper-rustls num-integer/default regex-automata/nfa regex-automata/perf \
        rustix/stdio serde/alloc serde_json/alloc slab tokio-util tower tracing/log";
    let programs = ["millrace", "millrace-operator"];
    let together = features_in_build(&programs);
    for program in programs {
        let mut missing = Vec::new();
        for (package, alone) in features_in_build(&[program]) {
            let name = package.split(' ').next().unwrap();
            let features = together[&package].difference(&alone).map(|feature| format!("{name}/{feature}"));
            missing.extend(
                features
                    .filter(|feature| !ADDITIONS.split(' ').any(|known| known == name || known == feature)),
            );
        }
        assert!(missing.is_empty(), "{program} alone lacks {missing:?}; name them in the root Cargo.toml");
    }
}

/// The feature `simulation` is a default one, so every dependency outside tests must turn it off.
#[test]
fn programs_are_built_without_simulated_disks_and_streams() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().unwrap();
    let with_feature: BTreeSet<_> = packages
        .iter()
        .filter(|package| package["features"].get("simulation").is_some())
        .map(|package| package["name"].as_str().unwrap())
        .collect();
    assert!(with_feature.contains("millrace-log") && with_feature.contains("millrace-network"));
    for package in packages {
        let user = &package["name"];
        assert!(!package["features"].to_string().contains("/simulation"), "a feature of {user} turns it on");
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = dependency["name"].as_str().unwrap();
            if dependency["kind"] != "dev" && with_feature.contains(used) {
                let has_features = dependency["uses_default_features"] == true
                    || !dependency["features"].as_array().unwrap().is_empty();
                assert!(!has_features, "{user} turns on features of {used} outside its tests");
            }
        }
    }
}

/// Versions and features belong in the root Cargo.toml.
#[test]
fn dependencies_use_workspace_versions() {
    let root = paths::repository();
    for package in metadata()["packages"].as_array().unwrap() {
        let manifest = package["manifest_path"].as_str().unwrap();
        let text = std::fs::read_to_string(manifest).unwrap();
        let sections = text.split("\n[").filter(|section| section.contains("dependencies]"));
        for line in sections.flat_map(|section| section.lines().skip(1)) {
            let shared = line.contains(".workspace = true") || line.contains("workspace = true");
            let plain = line.trim().is_empty() || line.starts_with('#') || shared;
            assert!(plain, "{}: {line}", manifest.trim_start_matches(&root.display().to_string()));
        }
    }
}

/// The libraries that the tests of these packages compile, each with its features.
fn libraries(selection: &str) -> BTreeSet<String> {
    let mut tree = Command::new(env!("CARGO"));
    tree.args(["tree", selection, "--prefix=none", "--format={p} {f}"]).current_dir(paths::repository());
    let output = tree.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with("millrace"));
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_tests_of_one_crate_reuse_the_libraries_of_the_workspace() {
    let shared = libraries("--workspace");
    // The libraries of a macro are compiled for the compiler, apart from the others.
    for (name, _) in DEPENDENCIES.iter().filter(|(name, _)| *name != "millrace-protocol-derive") {
        let own = libraries(&format!("--package={name}"));
        let different = Vec::from_iter(own.difference(&shared));
        assert!(different.is_empty(), "see tests/features; {name} would compile these again: {different:#?}");
    }
}

/// All Rust source files of the workspace.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories: Vec<_> =
        ["broker", "crds", "operator", "tests"].iter().map(|name| paths::repository().join(name)).collect();
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path);
            }
        }
    }
    assert!(found.len() > 100, "only {} files found", found.len());
    found
}

/// Fails with a list of the files for which `complaint` returns a message.
fn check_sources(complaint: impl Fn(&Path, &str) -> Option<String>) {
    let root = paths::repository();
    let mut complaints = Vec::new();
    for path in sources() {
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        if let Some(complaint) = complaint(&path, &text) {
            complaints.push(format!("{}: {complaint}", path.strip_prefix(&root).unwrap().display()));
        }
    }
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn files_begin_with_a_module_comment() {
    check_sources(|_, text| (!text.starts_with("//!")).then(|| "does not begin with a `//!` comment".into()));
}

/// The module of the crate in `directory` that a file belongs to.
fn module_in<'a>(directory: &str, path: &'a Path) -> Option<&'a str> {
    let file = path.strip_prefix(paths::repository().join(directory)).ok()?.to_str()?;
    Some(layer(file.trim_end_matches(".rs").trim_end_matches("/mod").split('/')))
}

/// The name of a module in the lists above, from the segments of its path. Some directories of the service have several layers.
fn layer<'a>(mut segments: impl Iterator<Item = &'a str>) -> &'a str {
    match (segments.next().unwrap_or_default(), segments.next()) {
        ("node" | "records" | "queues", Some(module)) | ("groups", Some(module @ "lag"))
            if !module.is_empty() =>
        {
            module
        }
        ("backup", Some("status")) => "backup::status",
        ("backup", Some("progress")) => "backup::progress",
        (module, _) => module,
    }
}

#[test]
fn no_import_in_the_server_runs_upwards() {
    check_order("broker/server/src", SERVER_MODULES);
}

#[test]
fn no_import_in_the_service_runs_upwards() {
    check_order("broker/service/src", SERVICE_MODULES);
}

fn check_order(directory: &str, modules: &[&str]) {
    let position = |module: &str| modules.iter().position(|known| *known == module);
    check_sources(|path, text| {
        let Some(own) = position(module_in(directory, path)?) else {
            return Some("its module is missing in ARCHITECTURE.md and in this test".into());
        };
        // In a file directly below src/ or src/node/, `super` has the other layers, except in its tests.
        let outside_tests = text.split("#[cfg(test)]\nmod tests {").next()?;
        let depth = path.strip_prefix(paths::repository().join(directory)).ok()?.iter().count();
        let is_in_node = module_in("broker/service/src/node", path).is_some_and(|module| module != "mod");
        let root = "super::".repeat(depth - usize::from(path.ends_with("mod.rs")) - usize::from(is_in_node));
        let paths = text.split("crate::").skip(1).chain(outside_tests.split(&root).skip(1));
        let mut used = paths.flat_map(|rest| match rest.strip_prefix('{') {
            Some(list) => list.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        });
        let upper = used.find_map(|rest| {
            let is_end = |letter: char| !letter.is_alphanumeric() && !"_:".contains(letter);
            let module = layer(rest.trim_start().split(is_end).next()?.split("::"));
            (position(module)? > own).then_some(module)
        });
        upper.map(|module| format!("uses {module}"))
    });
}

/// The modules of the command line. Each may use only those before it.
const CLI_MODULES: &str = "terminal::failure terminal::arguments terminal::style terminal::pipe terminal::io terminal::table terminal::screen terminal::files \
    session::properties session::profiles session::connection session::completion session \
    records::payload records::position records::doubts records::holds records::codecs records::scan records::tail records::search records::format \
    records::handover records::queue records::input records::parser records::delivery records::target \
    cluster::acls cluster::credentials cluster::backup cluster::scheduled cluster::replication cluster::throttle cluster::reassignments \
    cluster::groups::describe cluster::groups::declared cluster::groups::readers cluster::groups::share cluster::groups::losses cluster::groups::lag \
    cluster::groups::offsets cluster::groups::offsets_csv cluster::queues benchmark kafka commands";

/// The path of a file's module inside the crate in `directory`, and the paths in that crate which it names outside its tests.
fn imports(directory: &str, path: &Path, text: &str) -> Option<(String, Vec<String>)> {
    let file = path.strip_prefix(paths::repository().join(directory)).ok()?.to_str()?;
    let module = Vec::from_iter(file.trim_end_matches(".rs").trim_end_matches("/mod").split('/'));

    let code = text.split("#[cfg(test)]\nmod tests {").next()?.replace(",\n", ",").replace("{\n", "{");
    let is_in_path = |letter: char| letter.is_alphanumeric() || "_:".contains(letter);
    let mut used = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if code[..at].ends_with(is_in_path) {
            continue;
        }
        let rest = code[at..].trim_start_matches(is_in_path);
        let written = &code[at..code.len() - rest.len()];
        let prefix = match written.strip_prefix("crate::") {
            Some(absolute) => absolute.to_owned(),
            None => {
                let parent = &module[..module.len() - written.matches("super::").count()];
                [parent, &[written.trim_start_matches("super::")]].concat().join("::")
            }
        };
        let list = rest.strip_prefix('{').and_then(|list| list.split('}').next()).unwrap_or_default();
        used.extend(list.trim_end_matches(',').split(',').map(|item| format!("{prefix}{}", item.trim())));
    }
    Some((module.join("::"), used))
}

fn is_inside(path: &str, module: &str) -> bool {
    format!("{path}::").starts_with(&format!("{module}::"))
}

/// Checks that each of `layers` uses only those before it. The modules in `lists` only declare others.
fn check_layers(directory: &str, layers: &str, lists: &[&str]) {
    let position = |path: &str| layers.split_whitespace().position(|layer| is_inside(path, layer));
    check_sources(|path, text| {
        let (module, used) = imports(directory, path, text)?;
        let Some(own) = position(&module) else {
            return (!lists.contains(&&*module)).then(|| "its module is missing in this test".into());
        };
        used.iter().find(|used| position(used) > Some(own)).map(|used| format!("uses {used}"))
    });
}

#[test]
fn no_import_in_the_command_line_runs_upwards() {
    check_layers(
        "broker/cli/src",
        CLI_MODULES,
        &["lib", "terminal", "records", "cluster", "cluster::groups"],
    );
}

#[test]
fn no_command_imports_another() {
    check_sources(|path, text| {
        let (module, used) = imports("broker/cli/src", path, text)?;
        let command = format!("commands::{}", module.strip_prefix("commands::")?.split("::").next()?);
        let is_foreign = |used: &&String| {
            is_inside(used, "kafka") || (is_inside(used, "commands") && !is_inside(used, &command))
        };
        used.iter().find(is_foreign).map(|used| format!("uses {used}; move it to a layer below the commands"))
    });
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
}

#[test]
fn web_builds_no_kafka_request() {
    let messages =
        sources().into_iter().filter(|path| module_in("broker/protocol/src/messages", path).is_some());
    let messages: String = messages.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let names = messages.split("pub struct ").skip(1).filter_map(|rest| words(rest).next());
    let requests: BTreeSet<_> = names.filter(|name| name.ends_with("Request")).collect();
    assert!(requests.contains("ListOffsetsRequest"));
    check_sources(|path, text| {
        module_in("broker/web/src", path)?;
        let is_kafkas = |word: &&str| requests.contains(word) && !text.contains(&format!("struct {word} "));
        words(text).find(is_kafkas).map(|request| format!("names {request}; add an operation to Service"))
    });
}

#[test]
fn web_uses_no_field_of_the_service() {
    let service = std::fs::read_to_string(paths::repository().join("broker/service/src/service.rs")).unwrap();
    let fields: BTreeSet<_> =
        service.lines().filter_map(|line| Some(line.strip_prefix("    pub ")?.split_once(": ")?.0)).collect();
    assert!(fields.contains("peers"));
    check_sources(|path, text| {
        module_in("broker/web/src", path)?;
        let text = Vec::from_iter(text.split_whitespace()).join(" ").replace(" .", ".");
        text.split("service.").skip(1).find_map(|rest| {
            let name = words(rest).next()?;
            (fields.contains(name) && !rest[name.len()..].starts_with('('))
                .then(|| format!("uses the field {name}; add an operation to Service"))
        })
    });
}

/// `read` and `throttling` serve Fetch, and `controller` sends it for the metadata log.
#[test]
fn only_the_leader_client_asks_for_records_and_offsets() {
    check_sources(|path, text| {
        let is_allowed =
            ["leader", "read", "throttling", "controller"].contains(&module_in("broker/service/src", path)?);
        let request = words(text).find(|word| ["FetchRequest", "ListOffsetsRequest"].contains(word))?;
        (!is_allowed && !path.ends_with("fixture.rs")).then(|| format!("names {request}; use node/leader"))
    });
}

#[test]
fn only_requests_and_startup_name_services() {
    check_sources(|path, text| {
        let is_named = text.split(|it: char| !it.is_alphanumeric()).any(|word| word == "Services");
        (is_named && !["requests", "startup"].contains(&module_in("broker/server/src", path)?))
            .then(|| "names Services".into())
    });
}

/// The modules of the operator. Each may use only those before it.
const OPERATOR_MODULES: &str = "model kafka kubernetes manifests certificates scaling \
    runtime::objects runtime::status runtime::status_rate_limit runtime::index runtime::metrics runtime::monitors \
    runtime::namespace_owner runtime::leader_election runtime::creators runtime::workloads runtime::context runtime::controller \
    runtime::deletion runtime::cluster_access runtime::entity runtime::http controllers commands tests";

#[test]
fn no_import_in_the_operator_runs_upwards() {
    check_layers("operator/src", OPERATOR_MODULES, &["lib", "main", "runtime"]);
}

#[test]
fn no_controller_imports_another() {
    check_sources(|path, text| {
        let (module, used) = imports("operator/src", path, text)?;
        let own = format!("controllers::{}", module.strip_prefix("controllers::")?.split("::").next()?);
        let foreign = used.iter().find(|used| is_inside(used, "controllers") && !is_inside(used, &own));
        foreign.map(|used| format!("uses {used}; move it to a layer below the controllers"))
    });
}

/// The modules of the operator's `broker_cluster`. Each may use only those before it.
const BROKER_CLUSTER_MODULES: &str = "http migration validate pools security build children claims listeners \
    plan::roll plan::quorum plan::replicas plan::configs plan::objects plan::evictions plan::pause plan::spread plan::volumes plan::secrets \
    plan::pools plan::survey plan::rebalance_state plan::security_status plan::backup plan::status plan::action plan::observed plan::pass plan::features \
    plan::migration plan::scale plan::phase plan::certificates plan::replace_ca plan::routes plan::restart plan::rebalance plan::support plan::identity plan::resize plan::report \
    plan::store_change plan::stages upgrades observe execute reconcile";

/// The path of a file's module inside `broker_cluster`, unless the file only has tests or lists modules.
fn broker_cluster_module(path: &Path) -> Option<Vec<&str>> {
    let file = path
        .strip_prefix(paths::repository().join("operator/src/controllers/broker_cluster"))
        .ok()?
        .to_str()?;
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    (!["mod", "plan"].contains(&module) && !module.ends_with("/tests")).then(|| module.split('/').collect())
}

#[test]
fn no_import_in_broker_cluster_runs_upwards() {
    let position = |path: &str| {
        let path = path.strip_prefix("controllers::broker_cluster::")?;
        BROKER_CLUSTER_MODULES.split_whitespace().position(|module| is_inside(path, module))
    };
    check_sources(|path, text| {
        broker_cluster_module(path)?;
        let (module, used) = imports("operator/src", path, text)?;
        let Some(own) = position(&module) else {
            return Some("its module is missing in this test".into());
        };
        used.iter().find(|used| position(used) > Some(own)).map(|used| format!("uses {used}"))
    });
}

/// Without `await`, a module can send no request.
#[test]
fn only_observe_execute_and_reconcile_await_in_broker_cluster() {
    check_sources(|path, text| {
        let may_await = ["observe", "execute", "reconcile"].contains(&broker_cluster_module(path)?[0]);
        let awaits = text.split(|it: char| !it.is_alphanumeric()).any(|word| word == "await");
        (awaits && !may_await).then(|| "awaits".into())
    });
}

#[test]
fn no_todo_markers() {
    check_sources(|path, text| {
        let markers = ["todo!(", "unimplemented!(", "FIXME", "XXX"];
        let marker = markers.iter().find(|marker| text.contains(**marker))?;
        (!path.ends_with("tests/workspace.rs")).then(|| format!("has {marker}"))
    });
}

#[test]
fn each_make_target_with_tests_installs_their_tools() {
    let makefile = std::fs::read_to_string(paths::repository().join("Makefile")).unwrap();
    let rules = makefile.lines().filter_map(|line| line.split_once(" ## ")?.0.split_once(':'));
    let without_setup = rules.filter(|(target, prerequisites)| {
        ["test", "soak", "life", "lint", "bench"].iter().any(|prefix| target.starts_with(prefix))
            && !words(prerequisites).any(|word| word == "setup")
    });
    // The recipes or scripts of these run `tests/setup` for their own part of the tools.
    assert_eq!(Vec::from_iter(without_setup.map(|(target, _)| target)), ["test", "test-container", "bench"]);
}
