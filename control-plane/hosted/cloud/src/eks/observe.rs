//! Reads the state of an EKS cluster with its node groups, EBS add-on and running updates.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_hosted::provider::{Activity, Class, CloudError, Observation};
use serde_json::{Value, json};

use super::{EBS_ADDON, Eks, decode};
use crate::{
    aws::{Aws, encode},
    document::creator_token,
    transport::ApiCall,
};

/// The maximum number of pages in a list. A longer list is an error and is never truncated.
pub(super) const MAX_PAGES: usize = 100;

impl Eks {
    pub(super) fn path(&self, rest: &str) -> String {
        format!("/clusters/{}{rest}", encode(&self.name))
    }

    pub(super) async fn get_cluster(&self) -> Result<Option<Value>, CloudError> {
        let document = self.get_optional("DescribeCluster", self.path("")).await?;
        Ok(document.map(|mut document| document["cluster"].take()))
    }

    pub(super) async fn get_node_group(&self, name: &str) -> Result<Option<Value>, CloudError> {
        let path = self.path(&format!("/node-groups/{}", encode(name)));
        let document = self.get_optional("DescribeNodegroup", path).await?;
        Ok(document.map(|mut document| document["nodegroup"].take()))
    }

    /// Fetches all node groups.
    pub(super) async fn list_node_groups(&self) -> Result<Vec<Value>, CloudError> {
        let list = self.path("/node-groups");
        let mut groups = Vec::new();
        for name in self.list("ListNodegroups", &list, "nodegroups").await? {
            // Skip a group that was deleted after it was listed.
            groups.extend(self.get_node_group(&name).await?);
        }
        Ok(groups)
    }

    /// Fetches the EBS CSI driver add-on, or `None` if it is not installed.
    pub(super) async fn get_ebs_addon(&self) -> Result<Option<Value>, CloudError> {
        let path = self.path(&format!("/addons/{EBS_ADDON}"));
        let document = self.get_optional("DescribeAddon", path).await?;
        Ok(document.map(|mut document| document["addon"].take()))
    }

    /// Fetches the status of the EBS CSI driver add-on, or `None` if it is not installed.
    pub(super) async fn get_ebs_status(&self) -> Result<Option<String>, CloudError> {
        let addon = self.get_ebs_addon().await?;
        Ok(addon.map(|addon| addon["status"].as_str().unwrap_or_default().to_owned()))
    }

    async fn list(
        &self,
        action: &'static str,
        path: &str,
        field: &str,
    ) -> Result<Vec<String>, CloudError> {
        list(&self.aws, action, path, field).await
    }

    /// Returns what would keep the cluster from being deleted once its node groups are gone.
    pub(super) async fn find_deletion_blockers(&self) -> Result<Vec<String>, CloudError> {
        if self
            .get_cluster()
            .await?
            .is_some_and(|cluster| cluster["deletionProtection"] == true)
        {
            return Ok(vec!["the cluster has deletion protection".to_owned()]);
        }
        let mut blockers = Vec::new();
        for (action, path, field, what) in [
            (
                "ListFargateProfiles",
                "/fargate-profiles",
                "fargateProfileNames",
                "Fargate profiles",
            ),
            (
                "ListCapabilities",
                "/capabilities",
                "capabilities",
                "capabilities",
            ),
        ] {
            match self.list(action, &self.path(path), field).await {
                Ok(names) if names.is_empty() => {}
                Ok(names) => {
                    blockers.push(format!("the cluster has the {what} {}", names.join(", ")));
                }
                // A partition or an emulator may lack the API.
                Err(error) if error.class == Class::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(blockers)
    }

    /// Fetches the running updates of the cluster or of a node group. An endpoint without `ListUpdates` counts as having none.
    pub(super) async fn running_updates(
        &self,
        group: Option<&str>,
    ) -> Result<Vec<Value>, CloudError> {
        let of = group.map(|group| format!("?nodegroupName={}", encode(group)));
        let of = of.unwrap_or_default();
        let list = self.path(&format!("/updates{of}"));
        let ids = match self.list("ListUpdates", &list, "updateIds").await {
            Ok(ids) => ids,
            // AWS reports a missing cluster with an error code. A bare 404 comes from an emulator that lacks this API.
            Err(error) if error.code == "http-404" => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let key = format!("{}/{}", self.name, group.unwrap_or_default());
        let cached = self.cache.finished_updates.lock().get(&key).cloned();
        let cached = cached.unwrap_or_default();
        let mut finished = BTreeSet::new();
        let mut running = Vec::new();
        for id in ids {
            if cached.contains(&id) {
                finished.insert(id);
                continue;
            }
            let Some(update) = self.get_update(group, &id).await? else {
                continue;
            };
            if update["status"] == "InProgress" {
                running.push(update);
            } else {
                finished.insert(id);
            }
        }
        // Replacing the entry drops the ids that EKS has stopped listing.
        self.cache.finished_updates.lock().insert(key, finished);
        Ok(running)
    }

    pub(super) async fn get_update(
        &self,
        group: Option<&str>,
        id: &str,
    ) -> Result<Option<Value>, CloudError> {
        let of = group.map(|group| format!("?nodegroupName={}", encode(group)));
        let path = self.path(&format!(
            "/updates/{}{}",
            encode(id),
            of.unwrap_or_default()
        ));
        let document = self.get_optional("DescribeUpdate", path).await?;
        Ok(document.map(|mut document| document["update"].take()))
    }

    pub(super) async fn observe_cluster(&self) -> Result<Option<Observation>, CloudError> {
        let Some(cluster) = self.get_cluster().await? else {
            return Ok(None);
        };
        let mut groups = self.list_node_groups().await?;
        self.load_template_data(&mut groups).await;
        let addon = self.get_ebs_addon().await?;
        let ebs = addon.as_ref().and_then(|addon| addon["status"].as_str());
        let installed = ebs.is_some_and(|status| !matches!(status, "CREATE_FAILED" | "DELETING"));
        let mut activity = activity(&cluster, &groups, ebs);
        if activity == Activity::Idle
            && let Some(update) = self.running_updates(None).await?.first()
        {
            let kind = update["type"].as_str().unwrap_or("update");
            activity = Activity::Busy(format!("{kind} {}", update["id"].as_str().unwrap_or("")));
        }
        let upstream = decode::cluster(&self.config, &cluster, &groups, installed);
        let pool_zones = self.pool_zones(&groups).await;
        let problems = (decode::issues(&cluster).into_iter())
            .chain(groups.iter().flat_map(decode::problems))
            .chain(
                addon
                    .iter()
                    .flat_map(|addon| decode::addon_problems(&self.config, addon)),
            )
            .collect();
        let endpoint = cluster["endpoint"].as_str().unwrap_or_default().to_owned();
        let (mut arns, mut templates, mut repairs) = (json!({}), json!({}), json!({}));
        for group in &groups {
            let name = group["nodegroupName"].as_str().unwrap_or_default();
            arns[name] = group["nodegroupArn"].clone();
            repairs[name] = group["nodeRepairConfig"].clone();
            if let Some(id) = self.managed_template_id(group) {
                templates[name] = json!({"id": id, "version": group["launchTemplate"]["version"]});
            }
        }
        let ebs = json!({
            "role": self.config["ebsCSIDriverRoleArn"],
            "podIdentity": self.config["ebsCSIDriverPodIdentity"],
            "isOwn": addon.is_some_and(|addon| !creator_token(&addon["tags"]).is_empty()),
        });
        let arn = cluster["arn"].as_str().unwrap_or_default();
        let created_at = &cluster["createdAt"];
        Ok(Some(Observation {
            account: arn.split(':').nth(4).unwrap_or_default().to_owned(),
            instance: if created_at.is_null() {
                String::new()
            } else {
                created_at.to_string()
            },
            made_by: creator_token(&cluster["tags"]),
            upstream,
            activity,
            preconditions: json!({"arn": cluster["arn"], "groups": arns, "templates": templates, "repairs": repairs, "ebs": ebs}),
            problems,
            failed_pools: (groups.iter().filter(|group| decode::has_failed(group)))
                .filter_map(|group| group["nodegroupName"].as_str().map(str::to_owned))
                .collect(),
            endpoint,
            pool_zones,
        }))
    }

    /// Returns the availability zones of each group's subnets. If the subnets cannot be described, for example for lack of
    /// permission, their zones are omitted and the rest of the observation still succeeds.
    async fn pool_zones(&self, groups: &[Value]) -> BTreeMap<String, Vec<String>> {
        let subnets = |group: &Value| {
            let subnets = group["subnets"].as_array().cloned().unwrap_or_default();
            let subnets = subnets
                .into_iter()
                .filter_map(|id| id.as_str().map(str::to_owned));
            subnets.collect::<BTreeSet<_>>()
        };
        let mut unknown = groups.iter().flat_map(subnets).collect::<BTreeSet<_>>();
        {
            let cached = self.cache.zones.lock();
            unknown.retain(|id| !cached.contains_key(id));
        }
        if !unknown.is_empty() {
            let unknown = unknown.into_iter().collect::<Vec<_>>();
            match self.aws.zones(&unknown).await {
                Ok(zones) => self.cache.zones.lock().extend(zones),
                Err(error) => {
                    tracing::debug!(cluster = self.name, %error, "failed to look up the availability zones of subnets");
                }
            }
        }
        let cached = self.cache.zones.lock();
        let zones = groups.iter().filter_map(|group| {
            let name = group["nodegroupName"].as_str()?.to_owned();
            let zones = subnets(group)
                .into_iter()
                .filter_map(|id| cached.get(&id).cloned());
            let zones = zones.collect::<BTreeSet<_>>();
            (!zones.is_empty()).then(|| (name, zones.into_iter().collect()))
        });
        zones.collect()
    }
}

/// Fetches all names from a paginated list.
pub(crate) async fn list(
    aws: &Aws,
    action: &'static str,
    path: &str,
    field: &str,
) -> Result<Vec<String>, CloudError> {
    let (mut names, mut page) = (Vec::new(), path.to_owned());
    for _ in 0..MAX_PAGES {
        let document = aws.eks(&ApiCall::get(action, page)).await?;
        let found = document[field].as_array().into_iter().flatten();
        names.extend(
            found
                .filter_map(|item| item.as_str().or(item["capabilityName"].as_str()))
                .map(str::to_owned),
        );
        let Some(token) = document["nextToken"]
            .as_str()
            .filter(|token| !token.is_empty())
        else {
            return Ok(names);
        };
        let mark = if path.contains('?') { '&' } else { '?' };
        page = format!("{path}{mark}nextToken={}", encode(token));
    }
    Err(CloudError {
        class: Class::Unavailable,
        code: "answer".into(),
        message: format!("{action} returned more than {MAX_PAGES} pages"),
        retry_after: None,
    })
}

/// Derives the cluster's activity from the status of the cluster, its node groups and the EBS add-on.
pub(super) fn activity(cluster: &Value, groups: &[Value], ebs: Option<&str>) -> Activity {
    let status = cluster["status"].as_str().unwrap_or_default();
    match status {
        "ACTIVE" => {}
        "FAILED" => return Activity::Failed("the cluster is FAILED".into()),
        other => return Activity::Busy(format!("the cluster is {other}")),
    }
    for group in groups {
        let status = group["status"].as_str().unwrap_or_default();
        if matches!(status, "CREATING" | "UPDATING" | "DELETING") {
            let name = group["nodegroupName"].as_str().unwrap_or_default();
            return Activity::Busy(format!("node group {name} is {status}"));
        }
    }
    match ebs {
        Some(status @ ("CREATING" | "UPDATING" | "DELETING")) => {
            Activity::Busy(format!("add-on {EBS_ADDON} is {status}"))
        }
        _ => Activity::Idle,
    }
}
