//! The EC2 launch template API.

use evenkeel_hosted::provider::CloudError;
use serde_json::{Map, Value};

use super::{Aws, xml};
use crate::invalid_response;

/// The most versions that EC2 allows in one page or one delete request.
const PAGE_SIZE: usize = 200;
/// The maximum number of pages that are read.
const MAX_PAGES: usize = 50;

/// A version of a launch template. Versions are immutable, and EC2 never reuses their numbers.
#[derive(Clone, Debug, PartialEq)]
pub struct Version {
    /// The version number as a string, such as `7`.
    pub number: String,
    /// The description that its creator supplied.
    pub description: String,
    /// Whether this is the template's default version, which cannot be deleted.
    pub is_default: bool,
    /// The launch template data, with the field names of EC2 responses. Lists are JSON arrays, and all scalars are strings.
    pub data: Value,
}

impl Version {
    fn from_item(item: &Value) -> Self {
        let text = |field: &str| item[field].as_str().unwrap_or_default().to_owned();
        Self {
            number: text("versionNumber"),
            description: text("versionDescription"),
            is_default: item["defaultVersion"] == "true",
            data: unwrap_item_lists(&item["launchTemplateData"]),
        }
    }
}

impl Aws {
    /// Lists all versions of a launch template.
    pub(crate) async fn template_versions(&self, id: &str) -> Result<Vec<Version>, CloudError> {
        let mut versions = Vec::new();
        let mut next = None::<String>;
        for _ in 0..MAX_PAGES {
            let mut parameters = vec![
                pair("LaunchTemplateId", id),
                pair("MaxResults", &PAGE_SIZE.to_string()),
            ];
            parameters.extend(next.iter().map(|token| pair("NextToken", token)));
            let action = "DescribeLaunchTemplateVersions";
            let response = self.ec2(action, &parameters).await?;
            let page = &response["DescribeLaunchTemplateVersionsResponse"];
            let items = xml::list(page.pointer("/launchTemplateVersionSet/item"));
            versions.extend(items.into_iter().map(Version::from_item));
            next = page["nextToken"].as_str().map(str::to_owned);
            if next.as_ref().is_none_or(String::is_empty) {
                return Ok(versions);
            }
        }
        Err(invalid_response(
            "the list of launch template versions has too many pages",
        ))
    }

    /// Creates a launch template with its first version.
    pub(crate) async fn create_template(
        &self,
        name: &str,
        tag: (&str, &str),
        data: &Value,
        token: &str,
    ) -> Result<(), CloudError> {
        let mut parameters = vec![
            pair("LaunchTemplateName", name),
            pair("ClientToken", token),
            pair("TagSpecification.1.ResourceType", "launch-template"),
            pair("TagSpecification.1.Tag.1.Key", tag.0),
            pair("TagSpecification.1.Tag.1.Value", tag.1),
        ];
        encode_parameters("LaunchTemplateData", data, &mut parameters);
        self.ec2("CreateLaunchTemplate", &parameters).await?;
        Ok(())
    }

    /// Creates a version of the launch template that has the id or name `template`. Returns the template's id and the new
    /// version number.
    pub(crate) async fn create_template_version(
        &self,
        template: &str,
        description: &str,
        data: &Value,
        token: &str,
    ) -> Result<(String, String), CloudError> {
        let which = if template.starts_with("lt-") {
            "LaunchTemplateId"
        } else {
            "LaunchTemplateName"
        };
        let mut parameters = vec![
            pair(which, template),
            pair("ClientToken", token),
            pair("VersionDescription", description),
        ];
        encode_parameters("LaunchTemplateData", data, &mut parameters);
        let response = self.ec2("CreateLaunchTemplateVersion", &parameters).await?;
        let created =
            response.pointer("/CreateLaunchTemplateVersionResponse/launchTemplateVersion");
        let text = |field: &str| Some(created?[field].as_str()?.to_owned());
        let created = text("launchTemplateId").zip(text("versionNumber"));
        created.ok_or_else(|| invalid_response("the new launch template version is missing"))
    }

    /// Deletes versions of a launch template.
    pub(crate) async fn delete_template_versions(
        &self,
        id: &str,
        numbers: &[String],
    ) -> Result<(), CloudError> {
        for numbers in numbers.chunks(PAGE_SIZE) {
            let numbered = numbers.iter().enumerate();
            let versions = numbered
                .map(|(i, number)| (format!("LaunchTemplateVersion.{}", i + 1), number.clone()));
            let mut parameters = vec![pair("LaunchTemplateId", id)];
            parameters.extend(versions);
            self.ec2("DeleteLaunchTemplateVersions", &parameters)
                .await?;
        }
        Ok(())
    }

    /// Deletes a launch template with all its versions.
    pub(crate) async fn delete_template(&self, name: &str) -> Result<(), CloudError> {
        let parameters = [pair("LaunchTemplateName", name)];
        self.ec2("DeleteLaunchTemplate", &parameters).await?;
        Ok(())
    }

    /// Returns the root device name of an AMI.
    pub(crate) async fn root_device(&self, image: &str) -> Result<String, CloudError> {
        let response = self
            .ec2("DescribeImages", &[pair("ImageId.1", image)])
            .await?;
        let items = xml::list(response.pointer("/DescribeImagesResponse/imagesSet/item"));
        let name = items
            .first()
            .and_then(|item| item["rootDeviceName"].as_str());
        name.map(str::to_owned)
            .ok_or_else(|| invalid_response("the image or its root device name is missing"))
    }
}

fn pair(name: &str, value: &str) -> (String, String) {
    (name.to_owned(), value.to_owned())
}

/// Converts EC2's XML lists, which are elements with `item` children, to JSON arrays.
fn unwrap_item_lists(value: &Value) -> Value {
    match value {
        Value::Object(members) if members.len() == 1 && members.contains_key("item") => {
            xml::list(members.get("item"))
                .into_iter()
                .map(unwrap_item_lists)
                .collect()
        }
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| (name.clone(), unwrap_item_lists(value)));
            Value::Object(members.collect::<Map<_, _>>())
        }
        _ => value.clone(),
    }
}

/// Encodes launch template data as request parameters. With few exceptions, a request name is the response name capitalized
/// and without the `Set` suffix of lists. EC2 rejects a request with an unknown name, so no setting is lost silently.
fn encode_parameters(at: &str, value: &Value, parameters: &mut Vec<(String, String)>) {
    match value {
        Value::Object(members) => {
            for (name, value) in members {
                let name = match (name.as_str(), value) {
                    // These fields are read-only.
                    ("state" | "operator" | "isPrimaryIpv6", _) => continue,
                    ("licenseSet", _) => "LicenseSpecification".into(),
                    ("groupSet", _) => {
                        let groups = xml::list(value.get("groupId")).into_iter().cloned();
                        let groups = groups.collect::<Value>();
                        encode_parameters(&format!("{at}.SecurityGroupId"), &groups, parameters);
                        continue;
                    }
                    (name, Value::Array(_)) => capitalize(name.strip_suffix("Set").unwrap_or(name)),
                    (name, _) => capitalize(name),
                };
                encode_parameters(&format!("{at}.{name}"), value, parameters);
            }
        }
        Value::Array(items) => {
            for (i, item) in items.iter().enumerate() {
                encode_parameters(&format!("{at}.{}", i + 1), item, parameters);
            }
        }
        // `NoDevice` is the only field for which an empty value has a meaning.
        Value::String(text) if !text.is_empty() || at.ends_with(".NoDevice") => {
            parameters.push(pair(at, text));
        }
        _ => {}
    }
}

fn capitalize(name: &str) -> String {
    let mut letters = name.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An EC2 response with every kind of field that a node group's launch template can have.
    const RESPONSE: &str = "<item><launchTemplateId>lt-1</launchTemplateId><versionNumber>3</versionNumber>\
        <versionDescription>mine</versionDescription><defaultVersion>false</defaultVersion><launchTemplateData>\
        <imageId>ami-1</imageId><ebsOptimized>true</ebsOptimized><blockDeviceMappingSet>\
        <item><deviceName>/dev/xvda</deviceName><ebs><volumeSize>50</volumeSize><volumeType>gp3</volumeType></ebs></item>\
        <item><deviceName>/dev/xvdb</deviceName><noDevice></noDevice></item></blockDeviceMappingSet>\
        <networkInterfaceSet><item><deviceIndex>0</deviceIndex><groupSet><groupId>sg-1</groupId><groupId>sg-2</groupId>\
        </groupSet></item></networkInterfaceSet><securityGroupIdSet><item>sg-3</item></securityGroupIdSet>\
        <tagSpecificationSet><item><resourceType>instance</resourceType><tagSet><item><key>a</key><value>1 2</value></item>\
        </tagSet></item></tagSpecificationSet><licenseSet><item><licenseConfigurationArn>arn:l</licenseConfigurationArn>\
        </item></licenseSet><metadataOptions><state>pending</state><httpTokens>required</httpTokens></metadataOptions>\
        <elasticGpuSpecificationSet/></launchTemplateData></item>";

    #[test]
    fn version_data_round_trips_to_request_parameters() {
        let read = xml::read(RESPONSE.as_bytes()).unwrap();
        let version = Version::from_item(&read["item"]);
        let known = (version.number.as_str(), version.description.as_str());
        assert_eq!((known, version.is_default), (("3", "mine"), false));
        let size = version
            .data
            .pointer("/blockDeviceMappingSet/0/ebs/volumeSize");
        assert_eq!(size, Some(&json!("50")));
        let mut parameters = Vec::new();
        encode_parameters("D", &version.data, &mut parameters);
        parameters.sort();
        let lines = parameters
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let want = [
            "D.BlockDeviceMapping.1.DeviceName=/dev/xvda",
            "D.BlockDeviceMapping.1.Ebs.VolumeSize=50",
            "D.BlockDeviceMapping.1.Ebs.VolumeType=gp3",
            "D.BlockDeviceMapping.2.DeviceName=/dev/xvdb",
            "D.BlockDeviceMapping.2.NoDevice=",
            "D.EbsOptimized=true",
            "D.ImageId=ami-1",
            "D.LicenseSpecification.1.LicenseConfigurationArn=arn:l",
            "D.MetadataOptions.HttpTokens=required",
            "D.NetworkInterface.1.DeviceIndex=0",
            "D.NetworkInterface.1.SecurityGroupId.1=sg-1",
            "D.NetworkInterface.1.SecurityGroupId.2=sg-2",
            "D.SecurityGroupId.1=sg-3",
            "D.TagSpecification.1.ResourceType=instance",
            "D.TagSpecification.1.Tag.1.Key=a",
            "D.TagSpecification.1.Tag.1.Value=1 2",
        ];
        assert_eq!(lines.collect::<Vec<_>>(), want);
    }
}
