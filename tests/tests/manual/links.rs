//! Links between the Markdown files.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use millrace_tests::paths;

/// The Markdown files in the root directory and in the source directories.
fn pages() -> Vec<PathBuf> {
    let root = paths::repository();
    let entries = |directory: &Path| directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries(&root).collect();
    let mut directories = ["broker", "charts", "crds", "operator", "tests"].map(|it| root.join(it)).to_vec();
    while let Some(directory) = directories.pop() {
        for path in entries(&directory) {
            let name = path.file_name().unwrap().to_string_lossy();
            if !name.starts_with('.') && !["target", "node_modules"].contains(&&*name) {
                if path.is_dir() { directories.push(path) } else { files.push(path) }
            }
        }
    }
    files.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    files
}

/// The text of a page without its code blocks.
fn prose(page: &Path) -> String {
    read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// The targets of all links and images, except for URLs.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// Whether a heading of the page has this anchor on GitHub.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    prose(page).lines().filter(|line| line.starts_with('#')).any(|line| {
        let mut heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        heading.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        heading == anchor
    })
}

#[test]
fn relative_links_and_anchors_resolve() {
    let (mut checked, mut broken) = (0, Vec::new());
    for page in pages() {
        for link in links(&prose(&page)) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            if !target.exists() || !(anchor.is_empty() || has_anchor(&target, anchor)) {
                broken.push(format!("{}: {link}", page.display()));
            }
            checked += 1;
        }
    }
    assert!(checked > 100, "found only {checked} links");
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// The site has only the pages that `SUMMARY.md` lists.
#[test]
fn the_summary_lists_every_page_of_the_manual() {
    let manual = paths::repository().join("broker/docs");
    let summary = prose(&manual.join("SUMMARY.md"));
    let listed: Vec<_> = links(&summary).chain(["SUMMARY.md"]).map(|link| manual.join(link)).collect();
    let mut missing = pages();
    missing.retain(|page| page.starts_with(&manual) && !listed.contains(page));
    assert!(missing.is_empty(), "not in SUMMARY.md: {missing:#?}");
}
