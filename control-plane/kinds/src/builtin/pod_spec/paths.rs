//! Warns about overlapping file paths within one volume of a pod.

use std::rc::Rc;

use serde_json::Value;

use crate::json::{as_str, list};

/// Files are compared pairwise, so both the files per volume and the warnings per pod are capped.
const MAX_FILES: usize = 1000;
const MAX_WARNINGS: usize = 100;

/// A file in a volume. `source` is set only for a projected volume.
struct File<'v> {
    path: &'v str,
    source: Rc<str>,
}

impl File<'_> {
    fn shown(&self) -> String {
        match &*self.source {
            "" => format!("{:?}", self.path),
            source => format!("{:?} ({source})", self.path),
        }
    }

    /// Returns whether the paths are equal or one is inside the other.
    fn overlaps_with(&self, other: &Self) -> bool {
        let within = |inner: &str, outer: &str| {
            let rest = inner.strip_prefix(outer);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        !self.path.is_empty()
            && !other.path.is_empty()
            && (within(self.path, other.path) || within(other.path, self.path))
    }
}

fn file_at<'v>(object: &'v Value, field: &str, source: impl Into<Rc<str>>) -> File<'v> {
    File {
        path: as_str(&object[field]).trim_end_matches('/'),
        source: source.into(),
    }
}

fn files<'v>(items: &'v Value, source: &str) -> Vec<File<'v>> {
    let source = Rc::<str>::from(source);
    let items = list(items).iter().take(MAX_FILES);
    items
        .map(|item| file_at(item, "path", Rc::clone(&source)))
        .collect()
}

/// Appends the warnings for one volume.
pub(crate) fn overlaps(volume: &Value, texts: &mut Vec<String>) {
    let name = as_str(&volume["name"]);
    let (map, secret) = (&volume["configMap"], &volume["secret"]);
    let mut all = Vec::new();
    for source in list(&volume["projected"]["sources"]) {
        if source.as_object().is_none_or(serde_json::Map::is_empty) {
            texts.push(format!(
                "volume {name:?} (Projected) has no sources provided"
            ));
        }
        all.extend(projected(source));
    }
    let groups = [
        (
            format!("ConfigMap {:?}", as_str(&map["name"])),
            files(&map["items"], ""),
        ),
        (
            format!("Secret {:?}", as_str(&secret["secretName"])),
            files(&secret["items"], ""),
        ),
        (
            "DownwardAPI".to_owned(),
            files(&volume["downwardAPI"]["items"], ""),
        ),
        ("Projected".to_owned(), all),
    ];
    for (source, files) in groups {
        for (index, file) in files.iter().enumerate().take(MAX_FILES) {
            let remaining = MAX_WARNINGS.saturating_sub(texts.len());
            for other in files[..index]
                .iter()
                .filter(|other| file.overlaps_with(other))
                .take(remaining)
            {
                texts.push(format!(
                    "volume {name:?} ({source}): overlapping paths: {} with {}",
                    file.shown(),
                    other.shown()
                ));
            }
        }
    }
}

/// Returns the files of one source of a projected volume.
fn projected(source: &Value) -> Vec<File<'_>> {
    let named = |what: &str, name: &Value| format!("{what} {:?}", as_str(name));
    let (map, secret) = (&source["configMap"], &source["secret"]);
    let (downward, token) = (&source["downwardAPI"], &source["serviceAccountToken"]);
    let (bundle, certificate) = (&source["clusterTrustBundle"], &source["podCertificate"]);
    if !map["items"].is_null() {
        files(&map["items"], &named("ConfigMap", &map["name"]))
    } else if !secret["items"].is_null() {
        files(&secret["items"], &named("Secret", &secret["name"]))
    } else if !downward["items"].is_null() {
        files(&downward["items"], "DownwardAPI")
    } else if !token.is_null() {
        vec![file_at(token, "path", "ServiceAccountToken".to_owned())]
    } else if !bundle.is_null() {
        let field = ["name", "signerName"]
            .into_iter()
            .find(|field| !bundle[*field].is_null());
        let name = &bundle[field.unwrap_or("name")];
        vec![file_at(bundle, "path", named("ClusterTrustBundle", name))]
    } else {
        [
            ("certificateChainPath", "chain"),
            ("keyPath", "key"),
            ("credentialBundlePath", "credential bundle"),
        ]
        .into_iter()
        .filter(|(field, _)| !certificate[*field].is_null())
        .map(|(field, what)| file_at(certificate, field, format!("PodCertificate {what}")))
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn overlapping_paths_get_a_warning() {
        let volume = json!({"name": "v", "projected": {"sources": [
            {"configMap": {"name": "c", "items": [{"path": "a"}, {"path": "ab"}]}},
            {"serviceAccountToken": {"path": "a/b"}},
            {},
        ]}});
        let mut texts = Vec::new();
        overlaps(&volume, &mut texts);
        assert_eq!(
            texts,
            [
                "volume \"v\" (Projected) has no sources provided",
                "volume \"v\" (Projected): overlapping paths: \"a/b\" (ServiceAccountToken) with \"a\" (ConfigMap \"c\")",
            ]
        );
    }
}
