//! The `preflight` command: asks each member whether it would accept what some files lead to.

use std::{
    error::Error,
    fs::File,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use evenkeel_program::text::read_at_most;
use evenkeel_shared::{
    gates::preflight::{
        Finding, MAX_BYTES, MAX_OBJECTS, PATH, Preflight, PreflightAnswer, PreflightResult,
        PreflightSpec,
    },
    json::{limits::Extent, parse::Untrusted},
};
use http::{Method, StatusCode};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{
    remote::AdminClientError,
    reports::{Answer, ReportFlags, text},
};

const TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Args)]
pub struct PreflightFlags {
    /// A file of templates and policies in YAML or JSON, a directory of such files, or - for standard input. It may be repeated
    #[arg(
        long,
        short,
        env = "EVENKEEL_PREFLIGHT_FILENAME",
        value_name = "FILE",
        required = true
    )]
    pub filename: Vec<PathBuf>,
    #[command(flatten)]
    pub report: ReportFlags,
}

/// Reads the objects of a file, or of the manifests in a directory.
fn read(path: &Path) -> Result<Vec<Value>, Box<dyn Error>> {
    let failed = |why: &dyn std::fmt::Display| format!("--filename {}: {why}", path.display());
    if path.is_dir() {
        let entries = std::fs::read_dir(path).map_err(|error| failed(&error))?;
        let mut files: Vec<_> = entries
            .map(|entry| Ok(entry?.path()))
            .collect::<std::io::Result<_>>()?;
        files.retain(|file| {
            file.is_file()
                && file
                    .extension()
                    .is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end == *known))
        });
        files.sort();
        return Ok(files
            .iter()
            .map(|file| read(file))
            .collect::<Result<Vec<_>, _>>()?
            .concat());
    }
    let text = if path == Path::new("-") {
        read_at_most(std::io::stdin(), MAX_BYTES)
    } else {
        File::open(path).and_then(|file| read_at_most(file, MAX_BYTES))
    };
    // The error quotes no line, because the file may have Secrets.
    let options = serde_saphyr::options! {
        legacy_octal_numbers: true,
        // The defaults suit configuration files. A chart has empty documents besides its objects, and may use one anchor often.
        budget: serde_saphyr::budget! {
            max_documents: MAX_BYTES,
            max_events: MAX_BYTES / 4,
            max_nodes: MAX_BYTES / 4,
            enforce_alias_anchor_ratio: false,
        },
    };
    let documents: Vec<Untrusted> =
        serde_saphyr::from_multiple_with_options(&text.map_err(|error| failed(&error))?, options)
            .map_err(|error| {
            let place = error
                .location()
                .map(|at| format!(" in line {}, column {}", at.line(), at.column()));
            failed(&format!("invalid YAML{}", place.unwrap_or_default()))
        })?;
    let mut objects = Vec::new();
    for (index, document) in documents
        .into_iter()
        .map(|Untrusted(document)| document)
        .enumerate()
        .filter(|(_, one)| !one.is_null())
    {
        let is_list = document["kind"]
            .as_str()
            .is_some_and(|kind| kind.ends_with("List"));
        for object in (document["items"].as_array().filter(|_| is_list).cloned())
            .unwrap_or_else(|| vec![document])
        {
            let fields = [
                ("apiVersion", &object["apiVersion"]),
                ("kind", &object["kind"]),
                ("metadata.name", &object["metadata"]["name"]),
            ];
            if let Some((field, _)) = fields.iter().find(|(_, value)| !value.is_string()) {
                return Err(failed(&format!("document {} has no {field}", index + 1)).into());
            }
            objects.push(object);
        }
    }
    Ok(objects)
}

fn layout(findings: &[Finding]) -> String {
    let count = |result: PreflightResult| {
        findings
            .iter()
            .filter(|one| one.result == Some(result.clone()))
            .count()
    };
    let lines = (findings
        .iter()
        .filter(|one| one.result != Some(PreflightResult::Accepted)))
    .map(|one| {
        let place = if one.cluster.is_empty() {
            String::new()
        } else {
            format!(" in {}", one.cluster)
        };
        let result = one.result.as_ref().map_or("", PreflightResult::as_str);
        text::plain(&format!(
            "{result:<10} {}{place}: {}",
            one.object, one.message
        )) + "\n"
    });
    let [accepted, rejected, unchecked] = [
        PreflightResult::Accepted,
        PreflightResult::Rejected,
        PreflightResult::Unchecked,
    ]
    .map(count);
    lines.collect::<String>()
        + &format!("{accepted} accepted, {rejected} rejected, {unchecked} unchecked.")
}

pub(crate) async fn run(flags: &PreflightFlags) -> Result<Answer, Box<dyn Error>> {
    let mut apply = (flags.filename.iter().map(|path| read(path)))
        .collect::<Result<Vec<_>, _>>()?
        .concat();
    if apply.is_empty() {
        return Err("--filename: there is no object".into());
    }
    if apply.len() > MAX_OBJECTS {
        return Err(format!(
            "--filename: there are {} objects, and the limit is {MAX_OBJECTS}",
            apply.len()
        )
        .into());
    }
    let client = flags.report.data.open().await?;
    let namespace = (flags.report.namespace.as_ref()).unwrap_or(&client.config().default_namespace);
    for object in apply
        .iter_mut()
        .filter(|one| one["metadata"]["namespace"].is_null())
    {
        // The server drops the namespace of a cluster-scoped kind.
        object["metadata"]["namespace"] = json!(namespace);
    }
    let request = json!(Preflight::new("preflight", PreflightSpec { apply }));
    if Extent::of(&request).bytes > MAX_BYTES {
        return Err(format!(
            "--filename: the objects are too large together: the limit is {} MiB",
            MAX_BYTES >> 20
        )
        .into());
    }
    let status = match client
        .call(Method::POST, PATH, Some(&request), TIMEOUT)
        .await
    {
        Err(AdminClientError::Rejected {
            code: StatusCode::NOT_FOUND,
            ..
        }) => return Err("the control plane is too old for this command".into()),
        Err(error) => return Err(text::plain(&error.to_string()).into()),
        Ok(mut response) => response["status"].take(),
    };
    let PreflightAnswer { findings } = PreflightAnswer::deserialize(&status)?;
    let is_rejected = findings
        .iter()
        .any(|one| one.result == Some(PreflightResult::Rejected));
    flags
        .report
        .answer(&status, is_rejected, || layout(&findings))
}
