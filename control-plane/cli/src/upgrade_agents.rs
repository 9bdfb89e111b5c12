//! The `upgrade-agents` command, which creates an AgentUpgrade.

use std::error::Error;

use clap::Args;
use evenkeel_shared::{
    agent_upgrade::{AgentUpgrade, PLURAL, image_problem},
    selector::{LabelSelector, Operator},
};
use http::{Method, header};
use serde_json::{Value, json};

use crate::{
    remote::{Connection, REQUEST_TIMEOUT, cluster_name},
    terminal::plain,
};

#[derive(Debug, Args)]
pub struct UpgradeAgentsFlags {
    /// The image, with a tag or a digest. An agent takes it only from its present repository
    #[arg(long, env = "EVENKEEL_UPGRADE_IMAGE", value_name = "IMAGE", value_parser = image)]
    pub image: String,
    /// The RolloutStrategy with the stages [default: one cluster at a time]
    #[arg(long, env = "EVENKEEL_UPGRADE_STRATEGY", value_name = "NAME")]
    pub strategy: Option<String>,
    /// Only the clusters with these labels, such as kind=shop
    #[arg(long, short = 'l', env = "EVENKEEL_UPGRADE_SELECTOR", value_name = "SELECTOR", value_parser = cluster_selector)]
    pub selector: Option<Value>,
    /// The name of the AgentUpgrade [default: agents- and a random suffix]
    #[arg(long, env = "EVENKEEL_UPGRADE_NAME", value_name = "NAME", value_parser = cluster_name)]
    pub name: Option<String>,
    /// Show the clusters in their stages, and change nothing
    #[arg(long, env = "EVENKEEL_UPGRADE_DRY_RUN")]
    pub dry_run: bool,
    #[command(flatten)]
    pub data: Connection,
}

fn image(text: &str) -> Result<String, &'static str> {
    image_problem(text).map_or_else(|| Ok(text.to_owned()), Err)
}

/// Turns a selector as kubectl takes it into the field of a spec.
fn cluster_selector(text: &str) -> Result<Value, String> {
    let selector = LabelSelector::parse(text).map_err(|error| error.to_string())?;
    // An unset variable in a script must not select the whole fleet.
    if selector.is_empty() {
        return Err("it is empty; leave the flag out to select all clusters".to_owned());
    }
    let mut expressions = Vec::new();
    for requirement in selector.requirements {
        let key = requirement.key;
        expressions.push(match requirement.operator {
            Operator::In(values) => json!({"key": key, "operator": "In", "values": values}),
            Operator::NotIn(values) => json!({"key": key, "operator": "NotIn", "values": values}),
            Operator::Exists => json!({"key": key, "operator": "Exists"}),
            Operator::DoesNotExist => json!({"key": key, "operator": "DoesNotExist"}),
            Operator::GreaterThan(_) | Operator::LessThan(_) => {
                return Err("< and > cannot select clusters".to_owned());
            }
        });
    }
    Ok(json!({"matchExpressions": expressions}))
}

pub(crate) async fn run(flags: &UpgradeAgentsFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let metadata = match &flags.name {
        Some(name) => json!({"name": name}),
        None => json!({"generateName": "agents-"}),
    };
    let mut spec = json!({"image": flags.image});
    if let Some(strategy) = &flags.strategy {
        spec["rolloutStrategyName"] = json!(strategy);
    }
    if let Some(selector) = &flags.selector {
        spec["clusterSelector"] = selector.clone();
    }
    let upgrade = json!({"apiVersion": AgentUpgrade::API_VERSION, "kind": AgentUpgrade::KIND, "metadata": metadata, "spec": spec});
    let query = if flags.dry_run { "?dryRun=All" } else { "" };
    let path = format!("/apis/{}/{PLURAL}{query}", AgentUpgrade::API_VERSION);
    let response = client
        .fetch(Method::POST, &path, Some(&upgrade), REQUEST_TIMEOUT)
        .await?;
    let created: Value = serde_json::from_slice(response.body())?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    // Those of a dry run have its plan.
    let mut lines = Vec::new();
    for warning in response.headers().get_all(header::WARNING) {
        let quoted = warning
            .as_bytes()
            .strip_prefix(b"299 - ")
            .unwrap_or_default();
        lines.extend(serde_json::from_slice::<String>(quoted).map(|text| plain(&text)));
    }
    if flags.dry_run {
        lines.push(format!("agentupgrade/{name} created (dry run)"));
    } else {
        lines.push(format!(
            "agentupgrade/{name} created. kubectl get agentupgrade {name} --watch follows it."
        ));
    }
    Ok(lines.join("\n"))
}
