//! `helm lint` and `helm template`, as snapshots.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use expect_test::expect_file;
use millrace_tests::paths;
use serde::Deserialize;
use serde_yaml::Value;

/// The oldest supported Kubernetes.
const KUBERNETES: &str = "1.33.0";

/// From `HELM`, the search path, or `tests/setup`.
fn helm_binary() -> Option<PathBuf> {
    let named = std::env::var_os("HELM").map(PathBuf::from);
    let searched = std::env::var_os("PATH").into_iter().flat_map(|path| {
        std::env::split_paths(&path).map(|directory| directory.join("helm")).collect::<Vec<_>>()
    });
    named.into_iter().chain(searched).chain([paths::cache().join("bin/helm")]).find(|path| path.is_file())
}

fn chart() -> PathBuf {
    paths::repository().join("charts/millrace")
}

/// `None` if helm is not installed.
fn helm(arguments: &[&str]) -> Option<Output> {
    let Some(binary) = helm_binary() else {
        paths::missing_tool("helm");
        return None;
    };
    let output = Command::new(binary)
        .args(arguments)
        .env("HELM_CACHE_HOME", std::env::temp_dir())
        .current_dir(chart())
        .output()
        .unwrap();
    Some(output)
}

pub(crate) fn template(flags: &[&str]) -> Option<Output> {
    template_in("shop", flags)
}

fn template_in(namespace: &str, flags: &[&str]) -> Option<Output> {
    let mut arguments = vec!["template", "demo", ".", "--namespace", namespace, "--kube-version", KUBERNETES];
    arguments.extend(flags);
    helm(&arguments)
}

pub(crate) fn text(output: &Output) -> String {
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{out}{err}");
    out.into_owned()
}

/// With a file of values. Unlike `--set`, it can contain null.
fn with_values(values: &str) -> Option<Output> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(values.as_bytes()).unwrap();
    template(&["--values", &file.path().display().to_string()])
}

/// The dashboard would make the snapshot too long.
fn without_dashboard(rendered: &str) -> String {
    let mut inside = false;
    let keep = |line: &&str| {
        if line.starts_with("  millrace.json:") {
            inside = true;
            return true;
        }
        inside = inside && (line.starts_with("    ") || line.is_empty());
        !inside
    };
    rendered.lines().filter(keep).map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_chart_passes_lint() {
    for values in ["values.yaml", "ci/full-values.yaml", "ci/namespaces-values.yaml"] {
        let Some(output) = helm(&["lint", "--strict", ".", "--values", values]) else { return };
        text(&output);
    }
}

#[test]
fn the_default_values() {
    let Some(output) = template(&[]) else { return };
    expect_file!["snapshots/default.yaml"].assert_eq(&without_dashboard(&text(&output)));
}

#[test]
fn all_features_enabled() {
    let Some(output) = template(&["--values", "ci/full-values.yaml"]) else { return };
    let rendered = text(&output);
    expect_file!["snapshots/full.yaml"].assert_eq(&without_dashboard(&rendered));

    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(rendered.as_bytes()).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_millrace-operator"));
    let checked = text(&check.args(["check", "-f"]).arg(file.path()).output().unwrap());
    assert!(checked.contains("resources are valid"), "{checked}");
}

#[test]
fn two_watched_namespaces() {
    let Some(output) = template(&["--values", "ci/namespaces-values.yaml"]) else { return };
    expect_file!["snapshots/namespaces.yaml"].assert_eq(&text(&output));
}

/// The rules of the roles of this kind that include StatefulSets.
fn operator_rules(rendered: &str, kind: &str) -> Vec<Value> {
    let roles = documents(rendered).into_iter().filter(|one| one["kind"] == kind);
    let rules = roles.map(|one| one["rules"].clone());
    rules.filter(|rules| serde_yaml::to_string(rules).unwrap().contains("statefulsets")).collect()
}

#[test]
fn permissions_in_a_namespace_are_those_for_all_namespaces() {
    let (Some(all), Some(some)) =
        (template(&[]), template(&["--set", "operator.watchNamespaces={billing,shop}"]))
    else {
        return;
    };
    let (all, some) = (text(&all), text(&some));
    let everywhere = operator_rules(&all, "ClusterRole");
    assert_eq!(everywhere.len(), 1);
    assert_eq!(operator_rules(&some, "Role"), [everywhere[0].clone(), everywhere[0].clone()]);
    assert!(operator_rules(&some, "ClusterRole").is_empty() && operator_rules(&all, "Role").is_empty());
}

#[test]
fn resources_in_a_namespace_that_is_not_watched_are_rejected() {
    for made in ["cluster.enabled=true", "topics.orders.partitions=1", "groups.readers.maxLag.seconds=60"] {
        let Some(output) = template(&["--set", &format!("operator.watchNamespaces={{billing}},{made}")])
        else {
            return;
        };
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{made} was accepted");
        assert!(error.contains("add shop to operator.watchNamespaces"), "{error}");
        let flags = format!("operator.watchNamespaces={{billing,shop}},{made}");
        let Some(output) = template(&["--set", &flags]) else { return };
        text(&output);
    }
}

fn documents(rendered: &str) -> Vec<Value> {
    let documents = serde_yaml::Deserializer::from_str(rendered).map(|one| Value::deserialize(one).unwrap());
    documents.filter(|one| !one.is_null()).collect()
}

/// Kind, namespace and name of all rendered objects.
fn objects(rendered: &str) -> BTreeSet<[String; 3]> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let objects = documents(rendered).into_iter().map(|one| {
        let meta = &one["metadata"];
        [text(&one["kind"]), text(&meta["namespace"]), text(&meta["name"])]
    });
    objects.collect()
}

#[test]
fn releases_of_one_name_in_two_namespaces_share_nothing() {
    for values in ["values.yaml", "ci/namespaces-values.yaml"] {
        let flags = ["--values", values];
        let (Some(one), Some(other)) = (template_in("shop", &flags), template_in("stage", &flags)) else {
            return;
        };
        let (one, other) = (objects(&text(&one)), objects(&text(&other)));
        assert!(one.len() > 10, "{one:?}");
        let shared: Vec<_> = one.intersection(&other).collect();
        assert!(shared.is_empty(), "{values}: {shared:?}");
    }
}

#[test]
fn a_digest_pins_the_image_of_operator_and_brokers() {
    let digest = format!("sha256:{:064}", 7);
    for (tag, expected) in [("", "registry/m@"), (",image.tag=v2", "registry/m:v2@")] {
        let values = format!("image.repository=registry/m,image.digest={digest}{tag}");
        let Some(output) = template(&["--set", &values]) else { return };
        let rendered = text(&output);
        assert!(rendered.contains(&format!("image: {expected}{digest}\n")), "{rendered}");
        assert!(rendered.contains(&format!("- --image={expected}{digest}\n")), "{rendered}");
        assert!(!rendered.contains("image: registry/m:0"), "{rendered}");
    }
}

#[test]
fn invalid_values_are_rejected() {
    let wrong = [
        "cluster.name=Bad_Name",
        "operator.replicas=-1",
        "imagee.tag=2",
        "topics.orders.clusterRef.name=other",
        "metrics.podMonitor.interval=fast",
        "serviceAccount.create=false",
        "image.digest=latest",
        // Not a valid name of a Service.
        "cluster.name=1st",
        // Required.
        "operator=null",
        "rbac=null",
        // Duplicate labels.
        r"operator.podLabels.app\.kubernetes\.io/name=other",
        r"metrics.rules.labels.app\.kubernetes\.io/instance=other",
    ];
    for value in wrong {
        let Some(output) = template(&["--set", value]) else { return };
        assert!(!output.status.success(), "{value} was accepted");
    }
}

#[test]
fn optional_values_can_be_null() {
    let switches = ["cluster.enabled=true", "operator.replicas=2", "metrics.dashboards.enabled=true"];
    for absent in [
        "metrics.dashboards.labels",
        "metrics",
        "operator.podDisruptionBudget",
        "operator.podSecurityContext",
        "operator.resources",
        "operator.autoscaling",
        "topics",
        "image.pullSecrets",
        "uninstall",
        "uninstall.timeoutSeconds",
    ] {
        let Some(output) = template(&["--set", &format!("{},{absent}=null", switches.join(","))]) else {
            return;
        };
        let rendered = text(&output);
        assert!(objects(&rendered).len() > 10, "{absent}");
        // The default of uninstall.timeoutSeconds.
        assert!(rendered.contains(r#"- "--timeout=60""#), "{absent}");
    }
}

#[test]
fn topics_and_groups_can_be_empty() {
    let Some(output) = with_values("topics: {plain: }\ngroups: {readers: }\n") else { return };
    let made = objects(&text(&output));
    for (kind, name) in [("Topic", "plain"), ("ConsumerGroup", "readers")] {
        assert!(made.contains(&[kind, "shop", name].map(str::to_owned)), "{made:?}");
    }
}

#[test]
fn a_cluster_is_secured_only_by_its_values() {
    let security = |values: &str| {
        let rendered = text(&with_values(&format!("cluster: {{enabled: true, {values}}}"))?);
        let cluster = documents(&rendered).into_iter().find(|one| one["kind"] == "BrokerCluster").unwrap();
        Some(serde_json::to_string(&cluster["spec"]["security"]).unwrap())
    };
    for (values, expected) in [
        ("", "null"),
        ("security: null", "null"),
        ("security: {enabled: true}", "{}"),
        ("spec: {security: {}}", "{}"),
        (
            "security: {enabled: true, plaintext: false}, spec: {security: {plaintext: true, anonymous: None}}",
            r#"{"anonymous":"None","plaintext":false}"#,
        ),
    ] {
        let Some(security) = security(values) else { return };
        assert_eq!(security, expected, "{values}");
    }
}

#[test]
fn security_that_would_have_no_effect_is_rejected() {
    for values in ["cluster.security.plaintext=false", "users.app.login=Password"] {
        let Some(output) = template(&[&format!("--set=cluster.enabled=true,{values}")]) else { return };
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("set cluster.security.enabled=true"),
            "{values}: {error}"
        );
    }
}

/// Helm adds these values to dependencies.
#[test]
fn the_chart_can_be_a_dependency() {
    let Some(output) = with_values("enabled: true\nglobal: {registry: mirror.example}\n") else { return };
    text(&output);
}

#[test]
fn all_pods_have_the_same_scheduling_and_security_values() {
    let values = "
image: {pullSecrets: [regcred]}
cluster: {enabled: true, spec: {storage: {size: 1Gi}}}
operator:
  podSecurityContext: {runAsUser: , runAsGroup: }
  nodeSelector: {zone: a}
  tolerations: [{key: infra}]
";
    let Some(output) = with_values(values) else { return };
    let rendered = text(&output);
    let mut pods = 0;
    for object in documents(&rendered) {
        let pod = match object["kind"].as_str() {
            Some("Pod") => &object["spec"],
            Some("Deployment" | "Job") => &object["spec"]["template"]["spec"],
            _ => continue,
        };
        pods += 1;
        let said = serde_yaml::to_string(pod).unwrap();
        assert_eq!(pod["securityContext"]["runAsNonRoot"].as_bool(), Some(true), "{said}");
        assert!(pod["securityContext"]["runAsUser"].is_null(), "{said}");
        assert_eq!(pod["imagePullSecrets"][0]["name"].as_str(), Some("regcred"), "{said}");
        assert_eq!(pod["nodeSelector"]["zone"].as_str(), Some("a"), "{said}");
        assert_eq!(pod["tolerations"][0]["key"].as_str(), Some("infra"), "{said}");
    }
    assert_eq!(pods, 4, "the operator, two hooks, the test");
}

/// The notes of a release in namespace shop. `helm template` does not show notes, so they are copied into
/// another template.
fn notes(values: &str) -> Option<String> {
    let directory = tempfile::tempdir().unwrap();
    let to = directory.path();
    std::fs::create_dir(to.join("templates")).unwrap();
    for file in ["Chart.yaml", "values.yaml", "values.schema.json", "templates/_helpers.tpl"] {
        std::fs::copy(chart().join(file), to.join(file)).unwrap();
    }
    let written = std::fs::read_to_string(chart().join("templates/NOTES.txt")).unwrap();
    let named = format!("{{{{ define \"notes\" }}}}{written}{{{{ end }}}}");
    std::fs::write(to.join("templates/_notes.tpl"), named).unwrap();
    let shown = "notes: |\n{{ include \"notes\" . | indent 2 }}\n";
    std::fs::write(to.join("templates/notes.yaml"), shown).unwrap();
    let flags = ["--namespace", "shop", "--kube-version", KUBERNETES, "--set", values];
    let directory = to.display().to_string();
    let output = helm(&[&["template", "demo", directory.as_str()], flags.as_slice()].concat())?;
    let rendered: Value = serde_yaml::from_str(&text(&output)).unwrap();
    Some(rendered["notes"].as_str().unwrap().to_owned())
}

#[test]
fn the_notes_use_a_watched_namespace() {
    let all = [
        ("alone", "cluster.enabled=false"),
        ("cluster", "cluster.enabled=true"),
        ("elsewhere", "operator.watchNamespaces={billing,stage}"),
        (
            "topics",
            "cluster.enabled=true,topics.orders.partitions=4,metrics.scrapeNamespaces={prometheus,stage}",
        ),
        ("secured", "cluster.enabled=true,cluster.security.enabled=true"),
        ("logins", "cluster.enabled=true,cluster.security.enabled=true,cluster.security.plaintext=false"),
        (
            "tenants",
            "cluster.enabled=true,cluster.security.enabled=true,cluster.spec.allowedNamespaces={bank}",
        ),
        ("monitors", "cluster.enabled=true,metrics.podMonitor.enabled=true,metrics.rules.enabled=true"),
        ("without-rights", "rbac.create=false,operator.watchNamespaces={billing,shop}"),
    ];
    for (name, values) in all {
        let Some(notes) = notes(values) else { return };
        expect_file![format!("snapshots/notes-{name}.txt")].assert_eq(&notes);
    }
}

#[test]
fn permissions_for_disabled_features_are_missing() {
    let Some(output) = template(&["--set", "operator.installCrds=false,operator.autoscaling.enabled=false"])
    else {
        return;
    };
    let rendered = text(&output);
    for workloads in ["[deployments", "statefulsets/scale", "[rollouts"] {
        assert!(!rendered.contains(workloads), "{rendered}");
    }
    assert!(!rendered.contains("customresourcedefinitions"), "{rendered}");
}

/// So that users without permissions for the whole cluster can install it.
#[test]
fn an_operator_for_its_own_namespace_has_no_other_permissions() {
    let Some(output) = template(&["--set", "operator.watchNamespaces={shop}"]) else { return };
    for object in objects(&text(&output)) {
        assert!(!object[0].starts_with("Cluster") && object[1] == "shop", "{object:?}");
    }
    for (value, kinds) in
        [("operator.installCrds=true", 2), ("rbac.userRoles=true", 2), ("operator.watchNamespaces={shop}", 0)]
    {
        let set = format!("operator.watchNamespaces={{shop}},{value}");
        let Some(output) = template(&["--set", &set]) else { return };
        let wide = objects(&text(&output)).into_iter().filter(|object| object[0].starts_with("Cluster"));
        assert_eq!(wide.count(), kinds, "{value}");
    }
}

#[test]
fn the_crds_of_the_chart_are_current() {
    for crd in millrace_crds::all().unwrap() {
        let file = format!("crds/{}.yaml", crd.spec.names.plural);
        let committed = std::fs::read_to_string(Path::new(&chart()).join(&file)).unwrap();
        assert!(committed == millrace_crds::to_yaml(&crd).unwrap(), "{file} is out of date");
    }
}
