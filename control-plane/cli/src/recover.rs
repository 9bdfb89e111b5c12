//! The commands `confirm` and `delete-leftover`.

use std::{collections::BTreeSet, error::Error};

use clap::Args;
use evenkeel_explain::pending::Change;
use evenkeel_member::watcher::escape;
use evenkeel_shared::{
    binding::ResourceBinding,
    holdings::{self, Holdings},
    moves::{DELETION_ANNOTATION, Deletion},
    names::{self, execution_namespace},
    pause::{CONFIRMATION_LABEL, Confirmation},
    well_known::{
        BINDING_NAME_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION, EXECUTION_FINALIZER,
        TEMPLATE_UID_ANNOTATION,
    },
    work::Work,
};
use http::Method;
use serde_json::{Value, json};

use crate::{
    pause::patch_all,
    remote::{AdminClient, Connection, REQUEST_TIMEOUT, cluster_name},
    reports, waits,
};

const WORK_API: &str = "/apis/work.karmada.io/v1alpha1";

#[derive(Debug, Args)]
pub struct ConfirmFlags {
    /// The object as `status` names it, such as deployment/web
    #[arg(value_name = "KIND/NAME", required_unless_present = "all")]
    pub object: Option<String>,
    /// Confirm all objects, or with --namespace those of one namespace
    #[arg(long, env = "EVENKEEL_CONFIRM_ALL", conflicts_with = "object")]
    pub all: bool,
    /// The namespace [default: that of the context]
    #[arg(long, short, env = "EVENKEEL_CONFIRM_NAMESPACE", value_name = "NAME", value_parser = cluster_name)]
    pub namespace: Option<String>,
    /// List what would change in each member, deletions and shrinks first, and confirm nothing
    #[arg(long, env = "EVENKEEL_CONFIRM_DRY_RUN")]
    pub dry_run: bool,
    #[command(flatten)]
    pub data: Connection,
}

#[derive(Debug, Args)]
pub struct DeleteLeftoverFlags {
    /// The object as `status` names it, such as statefulset/db
    #[arg(value_name = "KIND/NAME")]
    pub object: String,
    /// The cluster that has it
    #[arg(long, env = "EVENKEEL_LEFTOVER_CLUSTER", value_name = "NAME", value_parser = cluster_name)]
    pub cluster: String,
    /// The namespace [default: that of the context]
    #[arg(long, short, env = "EVENKEEL_LEFTOVER_NAMESPACE", value_name = "NAME", value_parser = cluster_name)]
    pub namespace: Option<String>,
    #[command(flatten)]
    pub data: Connection,
}

/// An object as the command line names it.
struct Named<'a> {
    kind: String,
    name: &'a str,
    namespace: &'a str,
}

impl<'a> Named<'a> {
    fn parse(
        object: &'a str,
        namespace: Option<&'a String>,
        client: &'a AdminClient,
    ) -> Result<Self, Box<dyn Error>> {
        let (kind, name) = object
            .split_once('/')
            .ok_or_else(|| format!("{object:?} is not of the form KIND/NAME"))?;
        let kinds = evenkeel_kinds::kubernetes();
        let known = kinds
            .iter()
            .find(|one| one.plural == kind || one.short_names.contains(&kind));
        Ok(Self {
            kind: known.map_or(kind, |one| one.kind).to_lowercase(),
            name,
            namespace: namespace.unwrap_or(&client.config().default_namespace),
        })
    }

    fn is(&self, kind: &str, namespace: &str, name: &str) -> bool {
        kind.eq_ignore_ascii_case(&self.kind)
            && name == self.name
            && ["", self.namespace].contains(&namespace)
    }
}

pub(crate) async fn confirm(flags: &ConfirmFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let named = (flags.object.as_deref())
        .map(|object| Named::parse(object, flags.namespace.as_ref(), &client))
        .transpose()?;
    let is_template_meant = |kind: &str, namespace: &str, name: &str| match &named {
        Some(named) => named.is(kind, namespace, name),
        None => flags
            .namespace
            .as_ref()
            .is_none_or(|meant| namespace == meant),
    };
    let is_meant = |one: &Change| is_template_meant(&one.kind, &one.namespace, &one.name);
    let selector = escape(&format!(
        "{CONFIRMATION_LABEL},{CONFIRMATION_LABEL}!={}",
        Confirmation::Given.as_str()
    ));
    let path = format!("{WORK_API}/works?labelSelector={selector}");
    let works = client.list(&path, |one| {
        let work: Work = serde_json::from_value(one.clone()).ok()?;
        is_meant(&Change::of("", &work))
            .then(|| (work.namespace().to_owned(), work.name().to_owned()))
    });
    let works = works.await?;
    // What is confirmed after a restore decides which moves are due, so those come with the next call.
    if works.is_empty() {
        let waiting = waits::find(&client, is_template_meant, named.is_some()).await?;
        if !waiting.is_empty() {
            return confirm_waits(&client, &waiting, flags.dry_run).await;
        }
    }
    match &flags.object {
        Some(object) if works.is_empty() => {
            return Err(format!("{object} awaits no confirmation").into());
        }
        None if works.is_empty() => return Ok("Nothing awaits a confirmation.".to_owned()),
        _ => {}
    }
    if flags.dry_run {
        let (_, mut changes): (_, Vec<Change>) =
            reports::fetch(&client, "unconfirmed", &[]).await?;
        changes.retain(is_meant);
        return Ok(reports::text::changes(&changes));
    }
    let paths: Vec<_> = (works.iter())
        .map(|(namespace, name)| {
            format!("{WORK_API}/namespaces/{namespace}/works/{}", escape(name))
        })
        .collect();
    patch_all(
        &client,
        &paths,
        &json!({"metadata": {"labels": {CONFIRMATION_LABEL: Confirmation::Given.as_str()}}}),
    )
    .await?;
    Ok(format!(
        "{} object(s) confirmed.",
        works
            .iter()
            .map(|(_, name)| name)
            .collect::<BTreeSet<_>>()
            .len()
    ))
}

async fn confirm_waits(
    client: &AdminClient,
    waiting: &[ResourceBinding],
    is_dry_run: bool,
) -> Result<String, Box<dyn Error>> {
    let mut lines: Vec<_> = waiting.iter().flat_map(waits::describe).collect();
    if !is_dry_run {
        for binding in waiting {
            waits::confirm(client, binding).await?;
        }
        lines.push(format!("{} object(s) confirmed.", waiting.len()));
    }
    Ok(lines.join("\n"))
}

/// Creates the Work that a leftover names, without dispatching it, and deletes that. The agent then deletes the object as after a move,
/// which keeps the claims of a workload.
pub(crate) async fn delete_leftover(flags: &DeleteLeftoverFlags) -> Result<String, Box<dyn Error>> {
    let (client, cluster) = (flags.data.open().await?, &flags.cluster);
    let (named, namespace) = (
        Named::parse(&flags.object, flags.namespace.as_ref(), &client)?,
        execution_namespace(cluster),
    );
    let report = client
        .find(&format!(
            "/api/v1/namespaces/{namespace}/configmaps/{}",
            holdings::CONFIG_MAP
        ))
        .await?;
    let report = report
        .and_then(|one| Holdings::of_config_map(one.to_string().as_bytes()))
        .unwrap_or_default();
    let leftover = (report
        .leftovers
        .into_iter()
        .find(|one| named.is(&one.kind, &one.namespace, &one.name)))
    .ok_or_else(|| {
        format!(
            "the cluster {cluster} reports no leftover {} in the namespace {}",
            flags.object, named.namespace
        )
    })?;
    let mut metadata =
        json!({"name": leftover.name, "annotations": {TEMPLATE_UID_ANNOTATION: leftover.template}});
    if !leftover.namespace.is_empty() {
        metadata["namespace"] = leftover.namespace.clone().into();
    }
    // No binding has this name, so no template takes the Work for its own.
    let binding = if leftover.namespace.is_empty() {
        CLUSTER_BINDING_NAME_ANNOTATION
    } else {
        BINDING_NAME_ANNOTATION
    };
    let work: Value = json!({
        "apiVersion": "work.karmada.io/v1alpha1", "kind": "Work",
        "metadata": {"name": leftover.work, "finalizers": [EXECUTION_FINALIZER], "annotations": {
            binding: format!("{}-leftover", names::binding_name(&leftover.kind, &leftover.name)),
            DELETION_ANNOTATION: Deletion::Foreground.as_str(),
        }},
        "spec": {"suspendDispatching": true, "workload": {"manifests": [{"apiVersion": leftover.api_version, "kind": leftover.kind, "metadata": metadata}]}},
    });
    let works = format!("{WORK_API}/namespaces/{namespace}/works");
    client
        .call(Method::POST, &works, Some(&work), REQUEST_TIMEOUT)
        .await?;
    client
        .delete(&format!("{works}/{}", escape(&leftover.work)))
        .await?;
    Ok(reports::text::plain(&format!(
        "{leftover} is being deleted in {cluster}."
    )))
}
