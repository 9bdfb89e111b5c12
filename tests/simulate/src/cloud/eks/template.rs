//! Simulated EC2 launch templates, and EKS's validation of them.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{CloudResponse, HandlerResult, invalid};

/// The parameters and values of a form.
type Form = [(String, String)];

/// Launch template data fields, as named in requests and in responses. Lists end in `Set` in responses. Any other field is
/// rejected as an unknown parameter.
const NAMES: [(&str, &str); 18] = [
    ("BlockDeviceMapping", "blockDeviceMappingSet"),
    ("DeviceName", "deviceName"),
    ("Ebs", "ebs"),
    ("HttpTokens", "httpTokens"),
    ("ImageId", "imageId"),
    ("InstanceType", "instanceType"),
    ("Key", "key"),
    ("KeyName", "keyName"),
    ("MetadataOptions", "metadataOptions"),
    ("ResourceType", "resourceType"),
    ("SecurityGroupId", "securityGroupIdSet"),
    ("Tag", "tagSet"),
    ("TagSpecification", "tagSpecificationSet"),
    ("UserData", "userData"),
    ("Value", "value"),
    ("VolumeSize", "volumeSize"),
    ("VolumeType", "volumeType"),
    ("EbsOptimized", "ebsOptimized"),
];

/// All launch templates.
#[derive(Clone, Default)]
pub(in crate::cloud) struct Templates(Vec<Template>);

#[derive(Clone)]
struct Template {
    id: String,
    name: String,
    token: String,
    /// Versions by number. Version 1 is the default.
    versions: BTreeMap<u64, Version>,
    last: u64,
}

#[derive(Clone, Default)]
struct Version {
    description: String,
    token: String,
    data: Vec<(String, String)>,
}

fn ec2_error(code: &str, message: &str) -> CloudResponse {
    let body = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Response><Errors><Error><Code>{code}</Code><Message>{message}</Message>\
         </Error></Errors><RequestID>r</RequestID></Response>"
    );
    CloudResponse {
        status: 400,
        ..CloudResponse::xml(body)
    }
}

fn value<'a>(form: &'a Form, name: &str) -> &'a str {
    let found = form.iter().find(|(key, _)| key == name);
    found.map_or("", |(_, value)| value)
}

/// Returns the parameters under the prefix `name`, without that prefix.
fn with_prefix(form: &Form, name: &str) -> Vec<(String, String)> {
    let inside = form.iter().filter_map(|(key, value)| {
        let rest = key.strip_prefix(name)?;
        let rest = rest.strip_prefix('.').or(rest.is_empty().then_some(""))?;
        Some((rest.to_owned(), value.clone()))
    });
    inside.collect()
}

/// Renders launch template data as response XML.
fn to_xml(data: &Form) -> Result<String, CloudResponse> {
    let mut text = String::new();
    let mut heads = Vec::new();
    for (path, value) in data {
        let head = path.split('.').next().unwrap_or_default();
        if head.is_empty() {
            return Ok(value.replace('&', "&amp;").replace('<', "&lt;"));
        }
        if heads.contains(&head) {
            continue;
        }
        heads.push(head);
        let known = NAMES.iter().find(|(name, _)| *name == head);
        let element = match known {
            Some((_, element)) => element,
            None if head.parse::<usize>().is_ok() => "item",
            None => {
                let why = format!("The parameter {head} is not recognized");
                return Err(ec2_error("UnknownParameter", &why));
            }
        };
        let inside = to_xml(&with_prefix(data, head))?;
        text.extend(["<", element, ">", &inside, "</", element, ">"]);
    }
    Ok(text)
}

fn validated_data(form: &Form) -> Result<Vec<(String, String)>, CloudResponse> {
    let data = with_prefix(form, "LaunchTemplateData");
    if data.is_empty() {
        let why = "The request must contain the parameter LaunchTemplateData";
        return Err(ec2_error("MissingParameter", why));
    }
    if BASE64_STANDARD.decode(value(&data, "UserData")).is_err() {
        let why = "Invalid BASE64 encoding of user data.";
        return Err(ec2_error("InvalidUserData.Malformed", why));
    }
    to_xml(&data)?;
    Ok(data)
}

impl Template {
    fn add(&mut self, version: Version) -> u64 {
        self.last += 1;
        self.versions.insert(self.last, version);
        self.last
    }

    fn version(&self, number: u64) -> Result<String, CloudResponse> {
        let version = &self.versions[&number];
        Ok(format!(
            "<launchTemplateId>{}</launchTemplateId><launchTemplateName>{}</launchTemplateName><versionNumber>{number}\
             </versionNumber><versionDescription>{}</versionDescription><defaultVersion>{}</defaultVersion>\
             <launchTemplateData>{}</launchTemplateData>",
            self.id,
            self.name,
            version.description,
            number == 1,
            to_xml(&version.data)?
        ))
    }
}

impl Templates {
    /// Handles an EC2 request. Returns `None` if its action does not concern launch templates.
    pub fn handle(&mut self, form: &Form, page: usize) -> Option<HandlerResult> {
        let action = value(form, "Action");
        let body = match action {
            "CreateLaunchTemplate" => self.create(form),
            "CreateLaunchTemplateVersion" => self.create_version(form),
            "DescribeLaunchTemplateVersions" => self.describe(form, page),
            "DeleteLaunchTemplateVersions" => self.delete_versions(form),
            "DeleteLaunchTemplate" => self.find(form).map(|at| {
                self.0.remove(at);
                String::new()
            }),
            _ => return None,
        };
        Some(
            body.map(|body| {
                CloudResponse::xml(format!("<{action}Response>{body}</{action}Response>"))
            }),
        )
    }

    fn find(&self, form: &Form) -> Result<usize, CloudResponse> {
        let (id, name) = (
            value(form, "LaunchTemplateId"),
            value(form, "LaunchTemplateName"),
        );
        let found = self
            .0
            .iter()
            .position(|one| one.id == id || one.name == name);
        let (code, which) = if id.is_empty() {
            ("InvalidLaunchTemplateName.NotFoundException", name)
        } else {
            ("InvalidLaunchTemplateId.NotFound", id)
        };
        let why = format!("The specified launch template, {which}, does not exist.");
        found.ok_or_else(|| ec2_error(code, &why))
    }

    fn create(&mut self, form: &Form) -> Result<String, CloudResponse> {
        let (name, token) = (
            value(form, "LaunchTemplateName"),
            value(form, "ClientToken"),
        );
        let data = validated_data(form)?;
        if let Some(existing) = self.0.iter().find(|one| one.name == name) {
            if !token.is_empty() && existing.token == token {
                return Ok(String::new());
            }
            let code = "InvalidLaunchTemplateName.AlreadyExistsException";
            return Err(ec2_error(code, "Launch template name already in use."));
        }
        let mut template = Template {
            id: format!("lt-{}", &Uuid::new_v4().simple().to_string()[..17]),
            name: name.to_owned(),
            token: token.to_owned(),
            versions: BTreeMap::new(),
            last: 0,
        };
        template.add(Version {
            data,
            ..Version::default()
        });
        self.0.push(template);
        Ok(String::new())
    }

    fn create_version(&mut self, form: &Form) -> Result<String, CloudResponse> {
        let at = self.find(form)?;
        let version = Version {
            description: value(form, "VersionDescription").to_owned(),
            token: value(form, "ClientToken").to_owned(),
            data: validated_data(form)?,
        };
        let template = &mut self.0[at];
        let mut known = template.versions.iter();
        let known = known.find(|(_, one)| !one.token.is_empty() && one.token == version.token);
        let number = match known {
            Some((number, _)) => *number,
            None => template.add(version),
        };
        let xml = template.version(number)?;
        Ok(format!(
            "<launchTemplateVersion>{xml}</launchTemplateVersion>"
        ))
    }

    fn describe(&self, form: &Form, page: usize) -> Result<String, CloudResponse> {
        let template = &self.0[self.find(form)?];
        let start = value(form, "NextToken").parse::<u64>().unwrap_or_default();
        let mut left = template.versions.range(start..);
        let mut items = String::new();
        for (number, _) in left.by_ref().take(page) {
            items.extend(["<item>", &template.version(*number)?, "</item>"]);
        }
        let next = left.next();
        let next = next.map(|(number, _)| format!("<nextToken>{number}</nextToken>"));
        Ok(format!(
            "<launchTemplateVersionSet>{items}</launchTemplateVersionSet>{}",
            next.unwrap_or_default()
        ))
    }

    fn delete_versions(&mut self, form: &Form) -> Result<String, CloudResponse> {
        let at = self.find(form)?;
        for (_, number) in with_prefix(form, "LaunchTemplateVersion") {
            let number = number.parse::<u64>().unwrap_or_default();
            if number != 1 {
                self.0[at].versions.remove(&number);
            }
        }
        Ok(String::new())
    }

    /// Returns a template's versions with their data, or null if it does not exist, for the console.
    pub fn state(&self, name: &str) -> Value {
        let Some(template) = self.0.iter().find(|one| one.name == name) else {
            return Value::Null;
        };
        let versions = template.versions.iter().map(|(number, version)| {
            let data = version.data.iter().cloned().collect::<BTreeMap<_, _>>();
            (number.to_string(), json!(data))
        });
        Value::Object(versions.collect())
    }

    /// Adds a version that equals the latest one except for the parameters in `set`, for the console. Creates the template if
    /// it does not exist. Returns the template's ID and the new version number.
    pub fn edit(&mut self, name: &str, set: &[(&str, &str)]) -> (String, String) {
        let at = self.0.iter().position(|one| one.name == name);
        let at = at.unwrap_or_else(|| {
            self.0.push(Template {
                id: format!("lt-{}", self.0.len()),
                name: name.to_owned(),
                token: String::new(),
                versions: BTreeMap::new(),
                last: 0,
            });
            self.0.len() - 1
        });
        let template = &mut self.0[at];
        let mut version = template.versions.get(&template.last).cloned();
        let mut version = version.take().unwrap_or_default();
        version.token.clear();
        version
            .data
            .retain(|(path, _)| set.iter().all(|(changed, _)| path != changed));
        let set = set.iter().filter(|(_, value)| !value.is_empty());
        version
            .data
            .extend(set.map(|(path, value)| ((*path).to_owned(), (*value).to_owned())));
        (template.id.clone(), template.add(version).to_string())
    }

    /// Resolves the launch template of an EKS request. Returns the reference as node groups show it, and the version's data.
    pub(super) fn named(&self, requested: &Value) -> Result<(Value, &Form), CloudResponse> {
        if requested["id"].is_string() == requested["name"].is_string() {
            return Err(invalid(
                "Either provide launch template ID or launch template name in the request.",
            ));
        }
        let is = |one: &&Template| requested["id"] == *one.id || requested["name"] == *one.name;
        let template = self.0.iter().find(is);
        let version = template.and_then(|template| {
            let number = requested["version"].as_str().unwrap_or("1");
            let number = number.parse::<u64>().ok()?;
            let named =
                json!({"id": template.id, "name": template.name, "version": number.to_string()});
            Some((named, template.versions.get(&number)?.data.as_slice()))
        });
        version.ok_or_else(|| invalid(&format!("Launch template {requested} was not found.")))
    }
}

/// Rejects the node group fields that EKS does not allow together with this launch template data.
pub(super) fn check(body: &Value, data: &Form) -> Result<(), CloudResponse> {
    let (image, user) = (value(data, "ImageId"), value(data, "UserData"));
    let user = BASE64_STANDARD.decode(user).unwrap_or_default();
    let is_given = |field: &str| !body[field].is_null();
    let why = if is_given("diskSize") {
        "Disk size must be specified within the launch template."
    } else if is_given("remoteAccess") {
        "Remote access configuration cannot be specified with a launch template."
    } else if is_given("instanceTypes") && !value(data, "InstanceType").is_empty() {
        "You cannot specify instance types in both the launch template and the request."
    } else if !image.is_empty() && (is_given("amiType") || is_given("version")) {
        "You cannot specify the field version or amiType when using custom AMIs."
    } else if image.is_empty()
        && !user.is_empty()
        && !String::from_utf8_lossy(&user).contains("multipart/mixed")
    {
        "User data was not in the MIME multipart format."
    } else {
        return Ok(());
    };
    Err(invalid(why))
}

/// Returns whether the data specifies a custom AMI.
pub(super) fn has_image(data: &Form) -> bool {
    !value(data, "ImageId").is_empty()
}

/// Returns whether the data specifies an instance type.
pub(super) fn has_type(data: &Form) -> bool {
    !value(data, "InstanceType").is_empty()
}
