//! Reads the versions that EKS offers in a region, and a cluster's upgrade insights.

use evenkeel_hosted::provider::{CloudError, Finding, UpgradeReadiness};
use evenkeel_shared::upgrade::minor;
use http::Method;
use serde_json::{Value, json};

use super::{Eks, observe::MAX_PAGES};
use crate::{aws::encode, invalid_response, transport::ApiCall};

impl Eks {
    pub(super) async fn read_readiness(&self) -> Result<UpgradeReadiness, CloudError> {
        let versions = |token: Option<&str>| {
            let query = token.map(|token| format!("?nextToken={}", encode(token)));
            ApiCall::get(
                "DescribeClusterVersions",
                format!("/cluster-versions{}", query.unwrap_or_default()),
            )
        };
        let insights = |token: Option<&str>| {
            let mut body = json!({"filter": {"categories": ["UPGRADE_READINESS"], "statuses": ["WARNING", "ERROR"]}});
            if let Some(token) = token {
                body["nextToken"] = token.into();
            }
            ApiCall {
                action: "ListInsights",
                method: Method::POST,
                path: self.path("/insights"),
                body: Some(body),
            }
        };
        let versions = self.pages("clusterVersions", versions).await?;
        let insights = self.pages("insights", insights).await?;
        let groups = self.list_node_groups().await?;
        Ok(UpgradeReadiness {
            minors: versions
                .iter()
                .filter_map(|one| minor(one["clusterVersion"].as_str()?))
                .collect(),
            findings: insights
                .iter()
                .filter_map(finding)
                .chain(groups.iter().filter_map(ended_image))
                .collect(),
            skips_unsupported: false,
        })
    }

    /// Fetches the items of all pages.
    async fn pages(
        &self,
        field: &str,
        call: impl Fn(Option<&str>) -> ApiCall,
    ) -> Result<Vec<Value>, CloudError> {
        let (mut items, mut next) = (Vec::new(), call(None));
        for _ in 0..MAX_PAGES {
            let page = self.aws.eks(&next).await?;
            items.extend(page[field].as_array().into_iter().flatten().cloned());
            match page["nextToken"].as_str().filter(|token| !token.is_empty()) {
                Some(token) => next = call(Some(token)),
                None => return Ok(items),
            }
        }
        Err(invalid_response(&format!(
            "{} has more than {MAX_PAGES} pages",
            next.action
        )))
    }
}

fn finding(insight: &Value) -> Option<Finding> {
    let status = &insight["insightStatus"];
    let is_warning = match status["status"].as_str()? {
        "ERROR" => false,
        "WARNING" => true,
        _ => return None,
    };
    Some(Finding {
        name: insight["name"].as_str().unwrap_or("Insight").to_owned(),
        message: status["reason"].as_str().unwrap_or_default().to_owned(),
        minor: insight["kubernetesVersion"].as_str().and_then(minor),
        pool: String::new(),
        is_warning,
    })
}

/// Returns a finding for a node group with Amazon Linux 2, for which EKS has no image after 1.32.
fn ended_image(group: &Value) -> Option<Finding> {
    let image = group["amiType"]
        .as_str()
        .filter(|name| name.starts_with("AL2_"))?;
    Some(Finding::of_ended_system(
        group["nodegroupName"].as_str()?,
        image,
        32,
    ))
}
