//! Lists the clusters that a credential can see, each as the smallest config that imports it.

use evenkeel_hosted::provider::CloudError;
use serde_json::{Value, json};

use crate::{
    aks::READ_PERMISSION,
    aws::{Aws, encode},
    azure::{AKS_API_VERSION, Azure, Precondition},
    eks,
    google::Google,
    invalid_response,
    transport::ApiCall,
};

/// The maximum number of pages of Azure's list. A longer list is an error and is never truncated.
const MAX_PAGES: usize = 1000;

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) async fn in_eks(aws: &Aws) -> Result<Vec<Value>, CloudError> {
    let (names, region) = (
        eks::list(aws, "ListClusters", "/clusters", "clusters").await?,
        aws.endpoints().region(),
    );
    Ok(names
        .iter()
        .map(|name| json!({"displayName": name, "region": region, "imported": true}))
        .collect())
}

pub(crate) async fn in_aks(azure: &Azure) -> Result<Vec<Value>, CloudError> {
    let subscription = azure.subscription();
    let mut path = format!(
        "/subscriptions/{subscription}/providers/Microsoft.ContainerService/managedClusters?{AKS_API_VERSION}"
    );
    let mut configs = Vec::new();
    for _ in 0..MAX_PAGES {
        let page = azure
            .send(
                &ApiCall::get(READ_PERMISSION, path.clone()),
                &Precondition::None,
            )
            .await?
            .document;
        configs.extend(items(&page["value"]).map(|cluster| {
            let group = cluster["id"].as_str().and_then(|id| id.split('/').nth(4));
            json!({"clusterName": cluster["name"], "resourceGroup": group, "resourceLocation": cluster["location"], "imported": true})
        }));
        let Some(next) = page["nextLink"].as_str().filter(|next| !next.is_empty()) else {
            return Ok(configs);
        };
        azure
            .path_of(next)
            .ok_or_else(|| invalid_response("the next page is on another host"))?
            .clone_into(&mut path);
    }
    Err(invalid_response("the list has too many pages"))
}

pub(crate) async fn in_gke(google: &Google, project: &str) -> Result<Vec<Value>, CloudError> {
    let path = format!("/v1/projects/{}/locations/-/clusters", encode(project));
    let list = google.send(&ApiCall::get("clusters.list", path)).await?;
    if items(&list["missingZones"]).next().is_some() {
        return Err(invalid_response(&format!(
            "the zones {} did not respond",
            list["missingZones"]
        )));
    }
    let config = |cluster: &Value| {
        let location = cluster["location"].as_str().unwrap_or_default();
        let is_zone = location
            .rsplit('-')
            .next()
            .is_some_and(|last| last.len() == 1);
        let field = if is_zone { "zone" } else { "region" };
        json!({"clusterName": cluster["name"], "projectID": project, field: location, "imported": true})
    };
    Ok(items(&list["clusters"]).map(config).collect())
}
