//! The manifests and links in `README.md`, `docs/` and `deploy/examples/`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use evenkeel_tests::harness::ControlPlane;
use futures::StreamExt;

use crate::e2e::introspection::{files_below, repository};

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

fn pages() -> Vec<PathBuf> {
    let mut pages = vec![repository().join("README.md")];
    pages.extend(files_below(&repository().join("docs")));
    pages.extend(files_below(&repository().join("deploy/examples")));
    pages.retain(|path| has_extension(path, "md"));
    pages
}

fn location(path: &Path, line: usize) -> String {
    let relative = path.strip_prefix(repository()).unwrap();
    format!("{}:{line}", relative.display())
}

/// A Markdown page, split at its code fences. Each part comes with the number of its first line.
#[derive(Default)]
struct Page {
    /// The blocks whose info string is exactly `yaml`. Fragments and config files use another one, such as `yml`.
    manifests: Vec<(usize, String)>,
    prose: Vec<(usize, String)>,
}

impl Page {
    fn parse(text: &str) -> Self {
        let mut page = Self::default();
        // The indentation of the open fence, and whether it starts a manifest.
        let mut fence = None;
        for (number, line) in (1..).zip(text.lines()) {
            let info = line.trim().strip_prefix("```");
            match (fence, info) {
                (None, Some(info)) => {
                    fence = Some((line.len() - line.trim_start().len(), info == "yaml"));
                    if info == "yaml" {
                        page.manifests.push((number, String::new()));
                    }
                }
                (None, None) => page.prose.push((number, line.into())),
                (Some(_), Some("")) => fence = None,
                (Some((indent, true)), _) => {
                    let (_, manifest) = page.manifests.last_mut().unwrap();
                    manifest.extend([line.get(indent..).unwrap_or_default(), "\n"]);
                }
                (Some(_), _) => {}
            }
        }
        page
    }

    fn read(path: &Path) -> Self {
        Self::parse(&fs::read_to_string(path).unwrap())
    }
}

/// Returns the files that the inline links and link definitions of a line refer to by a relative path.
fn linked_files(line: &str) -> Vec<String> {
    let prose: String = line.split('`').step_by(2).collect();
    let definition = prose
        .split_once("]: ")
        .filter(|_| prose.starts_with('[') && !prose.starts_with("[^"));
    let targets = prose
        .split("](")
        .skip(1)
        .chain(definition.map(|(_, target)| target));
    targets
        .filter_map(|target| target.split([')', '#', ' ']).next())
        .filter(|file| !file.is_empty() && !file.contains(':'))
        .map(str::to_owned)
        .collect()
}

/// A stored HostedCluster or push-mode Cluster would make the control plane call a cloud or the address in the example.
/// These kinds are therefore validated and admitted in a server-side dry run.
fn names_remote_server(document: &str) -> bool {
    document.contains("hosted.evenkeel.io/v1") || document.contains("apiEndpoint")
}

/// Applies the manifests of one file in order to a new control plane, so that no page depends on another one.
async fn apply(path: &Path, manifests: &[(usize, String)]) -> Option<String> {
    let control_plane = ControlPlane::start().await;
    let kubectl = control_plane.kubectl();
    for (line, manifest) in manifests {
        let (dry_run, stored): (Vec<_>, Vec<_>) = manifest
            .split("\n---")
            .partition(|document| names_remote_server(document));
        for (documents, flag) in [(stored, "--dry-run=none"), (dry_run, "--dry-run=server")] {
            if documents.is_empty() {
                continue;
            }
            let arguments = ["apply", "--validate=strict", flag, "-f", "-"];
            let output = kubectl.run_with(&arguments, &documents.join("\n---")).await;
            if output.code != Some(0) {
                return Some(format!("{}: {}", location(path, *line), output.stderr));
            }
        }
    }
    None
}

#[tokio::test(flavor = "multi_thread")]
async fn every_manifest_applies() {
    let mut files = Vec::new();
    for path in pages() {
        files.push((Page::read(&path).manifests, path));
    }
    for path in files_below(&repository().join("deploy/examples")) {
        if !has_extension(&path, "md") {
            files.push((vec![(1, fs::read_to_string(&path).unwrap())], path));
        }
    }
    files.retain(|(manifests, _)| !manifests.is_empty());
    assert!(!files.is_empty(), "the manual has no manifests");
    let results = futures::stream::iter(&files).map(|(manifests, path)| apply(path, manifests));
    let results: Vec<_> = results.buffered(3).collect().await;
    let failures: Vec<_> = results.into_iter().flatten().collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
fn every_relative_link_leads_to_a_file() {
    let mut broken = Vec::new();
    for path in pages() {
        for (number, line) in Page::read(&path).prose {
            for file in linked_files(&line) {
                if !path.parent().unwrap().join(&file).exists() {
                    broken.push(format!(
                        "{}: {file} does not exist",
                        location(&path, number)
                    ));
                }
            }
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn manifests_and_links_are_found() {
    let page = Page::parse("text\n```yml\na: 1\n```\n  ```yaml\n  b:\n    c: 2\n  ```\n");
    assert_eq!(page.manifests, [(5, "b:\n  c: 2\n".to_owned())]);
    assert_eq!(page.prose, [(1, "text".to_owned())]);
    let line = "[`a`](a.md#top) [b](https://example.com) `[c](c.md)` [d](#top) ![e](../e.png)";
    assert_eq!(linked_files(line), ["a.md", "../e.png"]);
    assert_eq!(linked_files("[f]: f.md"), ["f.md"]);
}
