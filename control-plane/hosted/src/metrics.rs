//! Finds the cloud credential with which a managed Prometheus is asked.

use std::{collections::BTreeMap, net::IpAddr};

use evenkeel_shared::hosted::Provider;
use serde_json::json;

use crate::provider::Target;

/// The decoded data of a Secret.
pub type SecretData = BTreeMap<String, Vec<u8>>;

/// Azure's public, Chinese and US Government clouds. Each domain is also the audience of its tokens.
const AZURE_DOMAINS: [&str; 3] = [
    "prometheus.monitor.azure.com",
    "prometheus.monitor.azure.cn",
    "prometheus.monitor.azure.us",
];
const AWS_DOMAINS: [&str; 3] = ["amazonaws.com", "amazonaws.com.cn", "api.aws"];
/// The region of an address that names none, as for the AWS CLI.
const DEFAULT_AWS_REGION: &str = "us-east-1";

fn is_below(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain)
        .is_some_and(|rest| rest.ends_with('.'))
}

/// Returns the audience of the tokens for an Azure Monitor workspace.
pub fn azure_audience(host: &str) -> String {
    let domain = AZURE_DOMAINS
        .into_iter()
        .find(|domain| is_below(host, domain));
    format!("https://{}", domain.unwrap_or(AZURE_DOMAINS[0]))
}

/// Returns the region in `aps-workspaces.REGION.amazonaws.com`, or in the FIPS, dual-stack or VPC form of that.
fn aws_region(host: &str) -> Option<&str> {
    let mut labels = host
        .split('.')
        .skip_while(|label| !["aps-workspaces", "aps-workspaces-fips"].contains(label));
    let region = labels.nth(1)?;
    let domain = labels
        .skip_while(|label| *label == "vpce")
        .collect::<Vec<_>>()
        .join(".");
    // Anybody may name a bucket, and `s3.amazonaws.com` is no region.
    let is_region = !region.starts_with("s3");
    (is_region && AWS_DOMAINS.contains(&domain.as_str())).then_some(region)
}

fn cloud_of_host(host: &str) -> Option<Provider> {
    if aws_region(host).is_some() {
        return Some(Provider::Eks);
    }
    if AZURE_DOMAINS
        .into_iter()
        .any(|domain| is_below(host, domain))
    {
        return Some(Provider::Aks);
    }
    (host == "monitoring.googleapis.com").then_some(Provider::Gke)
}

fn cloud_of_key(key: &str) -> Option<Provider> {
    let prefixes = [
        ("amazonec2credentialConfig-", Provider::Eks),
        ("AWS_", Provider::Eks),
        ("azurecredentialConfig-", Provider::Aks),
        ("AZURE_", Provider::Aks),
        ("googlecredentialConfig-", Provider::Gke),
    ];
    prefixes
        .into_iter()
        .find_map(|(prefix, cloud)| key.starts_with(prefix).then_some(cloud))
}

/// Returns the credential for a provider at `host`: the one in its Secret or, without a Secret, the control plane's own in the cloud
/// of that host. It is `None` for a provider that needs neither.
///
/// Such a credential can change clusters, so it goes only to its own cloud, or to a proxy on this machine.
pub fn target(
    host: &str,
    has_tls: bool,
    secret: Option<&SecretData>,
) -> Result<Option<Target>, &'static str> {
    let cloud = match secret {
        Some(data) => data.keys().find_map(|key| cloud_of_key(key)),
        None => cloud_of_host(host),
    };
    let Some(provider) = cloud else {
        return Ok(None);
    };
    let is_local = host
        .trim_matches(['[', ']'])
        .parse()
        .is_ok_and(|address: IpAddr| address.is_loopback());
    let is_own_cloud = has_tls && cloud_of_host(host) == Some(provider);
    if !is_local && !is_own_cloud {
        return Err(
            "a cloud credential is sent only to the https address of that cloud's managed Prometheus",
        );
    }
    let in_secret = secret
        .and_then(|data| str::from_utf8(data.get("amazonec2credentialConfig-defaultRegion")?).ok());
    let region = aws_region(host)
        .or(in_secret.map(str::trim))
        .unwrap_or(DEFAULT_AWS_REGION);
    let config = if provider == Provider::Eks {
        json!({"region": region})
    } else {
        json!({})
    };
    Ok(Some(Target {
        provider,
        config,
        credential: secret.cloned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(key: &str) -> SecretData {
        [(key.to_owned(), b"x".to_vec())].into()
    }

    #[test]
    fn the_host_of_a_managed_prometheus_names_its_cloud_and_its_region() {
        for host in [
            "aps-workspaces.eu-west-1.amazonaws.com",
            "aps-workspaces-fips.eu-west-1.amazonaws.com",
            "aps-workspaces.eu-west-1.api.aws",
            "vpce-0a1b-c2d3.aps-workspaces.eu-west-1.vpce.amazonaws.com",
        ] {
            let found = target(host, true, None).unwrap().unwrap();
            assert_eq!(
                (found.provider, found.config),
                (Provider::Eks, json!({"region": "eu-west-1"})),
                "{host}"
            );
        }
        let chinese = "fleet-a1b2.chinanorth3.prometheus.monitor.azure.cn";
        assert_eq!(
            target(chinese, true, None).unwrap().unwrap().provider,
            Provider::Aks
        );
        assert_eq!(
            azure_audience(chinese),
            "https://prometheus.monitor.azure.cn"
        );
        assert_eq!(
            target("monitoring.googleapis.com", true, None)
                .unwrap()
                .unwrap()
                .provider,
            Provider::Gke
        );
    }

    #[test]
    fn a_cloud_credential_goes_to_no_other_host() {
        let google = secret("googlecredentialConfig-authEncodedJson");
        for host in [
            "mimir.example.com",
            "monitoring.googleapis.com.example.com",
            "aps-workspaces.s3.amazonaws.com",
            "aps-workspaces.eu-west-1.elb.amazonaws.com",
            "xprometheus.monitor.azure.com",
        ] {
            assert!(target(host, true, None).unwrap().is_none(), "{host}");
            assert!(target(host, true, Some(&google)).is_err(), "{host}");
        }
        assert!(target("monitoring.googleapis.com", false, Some(&google)).is_err());
        assert!(
            target(
                "aps-workspaces.eu-west-1.amazonaws.com",
                true,
                Some(&google)
            )
            .is_err()
        );
        assert!(
            target("monitoring.googleapis.com", true, Some(&secret("token")))
                .unwrap()
                .is_none()
        );
    }
}
