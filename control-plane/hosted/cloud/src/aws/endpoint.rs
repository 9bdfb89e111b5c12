//! Resolves the endpoints of AWS services.

use evenkeel_hosted::provider::CloudError;
use http::Uri;

use crate::{env::EnvVars, invalid_config};

/// The maximum length of a region name.
const MAX_REGION_LEN: usize = 32;

/// The partitions: the prefix of their regions, their name, and their domains without and with dual-stack. The first match counts.
const PARTITIONS: [[&str; 4]; 8] = [
    [
        "cn-",
        "aws-cn",
        "amazonaws.com.cn",
        "api.amazonwebservices.com.cn",
    ],
    [
        "eusc-",
        "aws-eusc",
        "amazonaws.eu",
        "api.amazonwebservices.eu",
    ],
    [
        "eu-isoe-",
        "aws-iso-e",
        "cloud.adc-e.uk",
        "api.cloud-aws.adc-e.uk",
    ],
    ["us-gov-", "aws-us-gov", "amazonaws.com", "api.aws"],
    ["us-iso-", "aws-iso", "c2s.ic.gov", "api.aws.ic.gov"],
    ["us-isob-", "aws-iso-b", "sc2s.sgov.gov", "api.aws.scloud"],
    [
        "us-isof-",
        "aws-iso-f",
        "csp.hci.ic.gov",
        "api.aws.hci.ic.gov",
    ],
    ["", "aws", "amazonaws.com", "api.aws"],
];

/// An AWS service that this crate calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// EKS, for clusters and node groups.
    Eks,
    /// STS, for caller identities and assumed roles.
    Sts,
    /// EC2, for subnets, images and launch templates.
    Ec2,
    /// Amazon Managed Service for Prometheus, for the checks of rollouts.
    Aps,
}

impl Service {
    /// Returns the name that is used in host names, signatures and IAM actions.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Eks => "eks",
            Self::Sts => "sts",
            Self::Ec2 => "ec2",
            Self::Aps => "aps",
        }
    }

    /// Returns the version of the service's Query API, or an empty string for a REST API.
    pub(crate) const fn version(self) -> &'static str {
        match self {
            Self::Eks | Self::Aps => "",
            Self::Sts => "2011-06-15",
            Self::Ec2 => "2016-11-15",
        }
    }

    const fn endpoint_variable(self) -> &'static str {
        match self {
            Self::Eks => "AWS_ENDPOINT_URL_EKS",
            Self::Sts => "AWS_ENDPOINT_URL_STS",
            Self::Ec2 => "AWS_ENDPOINT_URL_EC2",
            Self::Aps => "AWS_ENDPOINT_URL_AMP",
        }
    }
}

/// The service endpoints of one region.
#[derive(Clone, Debug)]
pub struct Endpoints {
    region: String,
    env: EnvVars,
}

impl Endpoints {
    /// Creates the endpoints of a region. The name goes into host names, so it may contain only lowercase letters, digits and
    /// dashes.
    pub fn new(region: &str, env: &EnvVars) -> Result<Self, CloudError> {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if region.is_empty() || region.len() > MAX_REGION_LEN || !region.chars().all(is_allowed) {
            return Err(invalid_config("region", "is not a valid AWS region name"));
        }
        Ok(Self {
            region: region.to_owned(),
            env: env.clone(),
        })
    }

    /// Returns the region name.
    pub(crate) fn region(&self) -> &str {
        &self.region
    }

    /// Returns the partition, which is the second part of an ARN, such as `aws` or `aws-cn`.
    pub fn partition(&self) -> &'static str {
        self.partition_row()[1]
    }

    fn partition_row(&self) -> [&'static str; 4] {
        let row = PARTITIONS
            .into_iter()
            .find(|[prefix, ..]| self.region.starts_with(prefix));
        row.unwrap_or_default()
    }

    /// Returns a service's URL without a trailing slash: `AWS_ENDPOINT_URL_<SERVICE>`, else `AWS_ENDPOINT_URL`, else the default.
    pub fn url(&self, service: Service) -> Result<String, CloudError> {
        if !self.env.is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS") {
            for endpoint_variable in [service.endpoint_variable(), "AWS_ENDPOINT_URL"] {
                let Some(url) = self.env.get(endpoint_variable) else {
                    continue;
                };
                let url = url.trim_end_matches('/');
                let parsed = url.parse::<Uri>().ok();
                return parsed
                    .filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
                    .map(|_| url.to_owned())
                    .ok_or_else(|| {
                        invalid_config(endpoint_variable, "must be a URL such as https://host")
                    });
            }
        }
        let [_, partition, domain, dual_stack_domain] = self.partition_row();
        let (name, is_dual_stack) = (service.name(), self.env.is_on("AWS_USE_DUALSTACK_ENDPOINT"));
        let host = match (
            self.env.is_on("AWS_USE_FIPS_ENDPOINT"),
            is_dual_stack,
            partition,
        ) {
            // The ordinary endpoints of GovCloud are FIPS endpoints.
            (false, ..) | (true, false, "aws-us-gov") => name.to_owned(),
            (true, false, "aws") if service == Service::Eks => format!("fips.{name}"),
            (true, ..) => format!("{name}-fips"),
        };
        let domain = if is_dual_stack {
            dual_stack_domain
        } else {
            domain
        };
        Ok(format!("https://{host}.{}.{domain}", self.region))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Variables<'a> = &'a [(&'a str, &'a str)];

    #[test]
    fn urls() {
        let own = "https://eks.eu-west-1.amazonaws.com";
        let table: &[(&str, Service, Variables<'_>, &str)] = &[
            ("eu-west-1", Service::Eks, &[], own),
            (
                "cn-north-1",
                Service::Sts,
                &[],
                "https://sts.cn-north-1.amazonaws.com.cn",
            ),
            (
                "eu-west-1",
                Service::Eks,
                &[("AWS_ENDPOINT_URL", "http://h:1/")],
                "http://h:1",
            ),
            (
                "eu-west-1",
                Service::Eks,
                &[
                    ("AWS_ENDPOINT_URL", "http://h:1"),
                    ("AWS_ENDPOINT_URL_EKS", "http://e:2/x"),
                ],
                "http://e:2/x",
            ),
            (
                "eu-west-1",
                Service::Sts,
                &[("AWS_ENDPOINT_URL_EKS", "http://e:2")],
                "https://sts.eu-west-1.amazonaws.com",
            ),
            (
                "eu-west-1",
                Service::Eks,
                &[
                    ("AWS_ENDPOINT_URL", "http://h:1"),
                    ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true"),
                ],
                own,
            ),
            (
                "eu-west-1",
                Service::Eks,
                &[("AWS_ENDPOINT_URL", "file:///etc/passwd")],
                "AWS_ENDPOINT_URL: must be a URL such as https://host",
            ),
            (
                "evil.example/",
                Service::Eks,
                &[],
                "region: is not a valid AWS region name",
            ),
            (
                "",
                Service::Eks,
                &[],
                "region: is not a valid AWS region name",
            ),
        ];
        for (region, service, variables, want) in table {
            let variables = variables.iter().map(|(k, v)| ((*k).into(), (*v).into()));
            let env = EnvVars::new(variables);
            let got = Endpoints::new(region, &env).and_then(|e| e.url(*service));
            assert_eq!(got.unwrap_or_else(|error| error.message), *want, "{region}");
        }
    }

    #[test]
    fn partitions() {
        let table = [
            ("eu-west-1", "aws"),
            ("us-east-1", "aws"),
            ("us-gov-east-1", "aws-us-gov"),
            ("cn-north-1", "aws-cn"),
        ];
        for (region, want) in table {
            let endpoints = Endpoints::new(region, &EnvVars::default()).unwrap();
            assert_eq!(endpoints.partition(), want);
        }
    }
}
