//! Where AWS' services are.

use evenkeel_hosted::provider::CloudError;
use http::Uri;

use crate::{env::Surroundings, invalid};

/// The longest name of a region.
const LONGEST: usize = 32;

/// A service that is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Clusters and node groups.
    Eks,
    /// Identities.
    Sts,
    /// Subnets, images and launch templates.
    Ec2,
}

impl Service {
    /// As in host names, signatures and permissions.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Eks => "eks",
            Self::Sts => "sts",
            Self::Ec2 => "ec2",
        }
    }

    /// The version of a query API; empty where the API is REST.
    pub const fn version(self) -> &'static str {
        match self {
            Self::Eks => "",
            Self::Sts => "2011-06-15",
            Self::Ec2 => "2016-11-15",
        }
    }

    const fn variable(self) -> &'static str {
        match self {
            Self::Eks => "AWS_ENDPOINT_URL_EKS",
            Self::Sts => "AWS_ENDPOINT_URL_STS",
            Self::Ec2 => "AWS_ENDPOINT_URL_EC2",
        }
    }
}

/// End points of one region.
#[derive(Clone, Debug)]
pub struct Endpoints {
    region: String,
    surroundings: Surroundings,
}

impl Endpoints {
    /// Of a region. Its name becomes part of host names, so that anything but lower-case letters, digits and dashes is
    /// refused.
    pub fn new(region: &str, surroundings: &Surroundings) -> Result<Self, CloudError> {
        let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if region.is_empty() || region.len() > LONGEST || !region.chars().all(good) {
            return Err(invalid("region", "is no name of a region of AWS"));
        }
        Ok(Self {
            region: region.to_owned(),
            surroundings: surroundings.clone(),
        })
    }

    /// The region's name.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// `aws`, `aws-cn`, `aws-us-gov`: the second part of an ARN.
    pub fn partition(&self) -> &'static str {
        match self.region.split('-').next() {
            Some("cn") => "aws-cn",
            Some("us") if self.region.starts_with("us-gov-") => "aws-us-gov",
            _ => "aws",
        }
    }

    /// A service's URL without a slash at its end: `AWS_ENDPOINT_URL_EKS` and the like, `AWS_ENDPOINT_URL`, or AWS' own.
    pub fn url(&self, service: Service) -> Result<String, CloudError> {
        if !self
            .surroundings
            .is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
        {
            for variable in [service.variable(), "AWS_ENDPOINT_URL"] {
                let Some(url) = self.surroundings.get(variable) else {
                    continue;
                };
                let url = url.trim_end_matches('/');
                let parsed = url.parse::<Uri>().ok();
                return parsed
                    .filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
                    .map(|_| url.to_owned())
                    .ok_or_else(|| invalid(variable, "is no URL like https://host"));
            }
        }
        let suffix = if self.partition() == "aws-cn" {
            "amazonaws.com.cn"
        } else {
            "amazonaws.com"
        };
        Ok(format!(
            "https://{}.{}.{suffix}",
            service.name(),
            self.region
        ))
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
                "AWS_ENDPOINT_URL: is no URL like https://host",
            ),
            (
                "evil.example/",
                Service::Eks,
                &[],
                "region: is no name of a region of AWS",
            ),
            (
                "",
                Service::Eks,
                &[],
                "region: is no name of a region of AWS",
            ),
        ];
        for (region, service, variables, want) in table {
            let variables = variables.iter().map(|(k, v)| ((*k).into(), (*v).into()));
            let surroundings = Surroundings::new(variables);
            let got = Endpoints::new(region, &surroundings).and_then(|e| e.url(*service));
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
            let endpoints = Endpoints::new(region, &Surroundings::default()).unwrap();
            assert_eq!(endpoints.partition(), want);
        }
    }
}
