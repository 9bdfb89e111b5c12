//! Reads, creates and garbage-collects versions of a cluster's managed launch template.

use evenkeel_hosted::{
    operation::Operation,
    provider::{Class, CloudError, Found, Observation},
};
use serde_json::{Value, json};

use super::{Eks, template};
use crate::invalid;

/// The version cache is cleared when it exceeds this size, so that deleted clusters do not accumulate in it.
const REMEMBERED: usize = 5_000;

/// A launch template version that was created for an operation.
pub(super) struct Made {
    pub template: String,
    version: String,
}

impl Made {
    /// Returns the `launchTemplate` reference for an EKS request.
    pub fn named(&self) -> Value {
        json!({"id": self.template, "version": self.version})
    }
}

/// Appends to an operation id the launch template to garbage-collect when the operation has finished.
pub(super) fn with_template(id: &str, template: Option<&str>) -> String {
    match template {
        Some(template) => format!("{id} {template}"),
        None => id.to_owned(),
    }
}

impl Eks {
    /// Returns the id of a node group's launch template, if that template is managed.
    pub(super) fn kept<'a>(&self, group: &'a Value) -> Option<&'a str> {
        let id = group["launchTemplate"]["id"].as_str();
        id.filter(|_| template::is_kept(&self.name, group))
    }

    /// Adds `launchTemplate.data` to each group that uses a managed template. If the data cannot be read, it is null and the rest
    /// of the observation still succeeds.
    pub(super) async fn read_machines(&self, groups: &mut [Value]) {
        let mut is_readable = true;
        for group in groups {
            let Some(id) = self.kept(group).map(str::to_owned) else {
                continue;
            };
            let version = group["launchTemplate"]["version"].as_str();
            let data = match version {
                Some(version) if is_readable => self.version(&id, version).await,
                _ => Ok(None),
            };
            if let Err(error) = &data {
                tracing::warn!(cluster = self.name, %error, "failed to read the launch template of a node group");
                is_readable = false;
            }
            group["launchTemplate"]["data"] = data.ok().flatten().unwrap_or_default();
        }
    }

    /// Returns the data of a version, or `None` if it does not exist. Versions are immutable, so they are cached.
    async fn version(&self, template: &str, number: &str) -> Result<Option<Value>, CloudError> {
        let key = (template.to_owned(), number.to_owned());
        let known = self.memory.versions.lock().get(&key).cloned();
        if known.is_some() {
            return Ok(known);
        }
        let versions = self.aws.template_versions(template).await?;
        let versions = versions.into_iter();
        let versions =
            versions.map(|version| ((template.to_owned(), version.number), version.data));
        let mut known = self.memory.versions.lock();
        let is_full = known.len() > REMEMBERED;
        known.retain(|(of, _), _| !is_full && of != template);
        known.extend(versions);
        Ok(known.get(&key).cloned())
    }

    /// Creates a launch template version for an operation, if the operation needs one.
    pub(super) async fn made(
        &self,
        operation: &Operation,
        seen: Option<&Observation>,
        token: &str,
    ) -> Result<Option<Made>, CloudError> {
        let (group, template, mut data) = match operation {
            Operation::CreatePool { name, config } if template::is_needed(config) => {
                (name, template::name(&self.name), template::of(config))
            }
            Operation::UpdatePool {
                name,
                call,
                changes,
            } if call == "launchTemplate" => {
                let its = seen.map(|seen| &seen.preconditions["templates"][name]);
                let text = |field: &str| its.and_then(|its| its[field].as_str());
                let (id, version) = text("id").zip(text("version")).unwrap_or_default();
                let before = self.version(id, version).await?.ok_or_else(|| {
                    let field = format!("nodeGroups[{name}].launchTemplate");
                    invalid(
                        &field,
                        &format!("version {version} of launch template {id} was not found"),
                    )
                })?;
                (name, id.to_owned(), template::changed(&before, changes))
            }
            _ => return Ok(None),
        };
        let image = data["imageId"].as_str().filter(|image| !image.is_empty());
        if let Some(image) = image.map(str::to_owned)
            && let Some(disk) = template::root(&mut data)
        {
            disk["deviceName"] = self.aws.root_device(&image).await?.into();
        }
        let description = template::description(group, token);
        let make = || {
            self.aws
                .create_template_version(&template, &description, &data, token)
        };
        let made = match make().await {
            Err(error)
                if error.class == Class::NotFound && template == template::name(&self.name) =>
            {
                self.make_template(token).await?;
                make().await
            }
            made => made,
        };
        let (template, version) = made?;
        Ok(Some(Made { template, version }))
    }

    async fn make_template(&self, token: &str) -> Result<(), CloudError> {
        let name = template::name(&self.name);
        let first = template::nobodys();
        let made = self
            .aws
            .create_template(&name, template::TAG, &first, token);
        match made.await {
            Err(error) if error.class != Class::Exists => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes a version whose EKS request failed.
    pub(super) async fn unmake(&self, made: &Made) {
        let versions = [made.version.clone()];
        let deleted = self.aws.delete_template_versions(&made.template, &versions);
        self.log_rest(&made.template, deleted.await);
    }

    /// Deletes the versions that Evenkeel created and that no node group uses. If that fails, the next cleanup deletes
    /// them.
    pub(super) async fn tidy(&self, template: &str) {
        self.log_rest(template, self.delete_unused(template).await);
    }

    async fn delete_unused(&self, id: &str) -> Result<(), CloudError> {
        let versions = self.aws.template_versions(id).await?;
        let mut unused = template::made_here(&versions);
        for group in self.groups().await? {
            let its = &group["launchTemplate"];
            unused.retain(|version| its["id"] != id || its["version"] != version.as_str());
        }
        self.aws.delete_template_versions(id, &unused).await
    }

    /// Deletes the cluster's managed template. The cluster has no node groups at this point.
    pub(super) async fn drop_template(&self) {
        let name = template::name(&self.name);
        self.log_rest(&name, self.aws.delete_template(&name).await);
    }

    /// Logs a failed cleanup. It is not an error, because a leftover launch template is free and blocks nothing.
    fn log_rest(&self, template: &str, deleted: Result<(), CloudError>) {
        match deleted {
            Err(error) if error.class != Class::NotFound => {
                tracing::warn!(cluster = self.name, template, %error, "failed to delete a launch template or its unused versions");
            }
            _ => {}
        }
    }

    /// Finds the outcome of an update of instance settings, through the version that was created with its token.
    pub(super) async fn moved(&self, group: &str, token: &str) -> Result<Found, CloudError> {
        let Some(seen) = self.group(group).await? else {
            return Ok(Found::Nothing);
        };
        let Some(template) = self.kept(&seen) else {
            return Ok(Found::Nothing);
        };
        let versions = self.aws.template_versions(template).await?;
        let Some(version) = template::made_by(&versions, token) else {
            return Ok(Found::Nothing);
        };
        let running = self.updates(Some(group)).await?;
        let ours = running.iter().find(|update| is_to(update, version));
        if let Some(id) = ours.and_then(|update| update["id"].as_str()) {
            return Ok(Found::Running(with_template(id, Some(template))));
        }
        if seen["launchTemplate"]["version"] != version {
            return Ok(Found::Nothing);
        }
        self.tidy(template).await;
        Ok(Found::Done)
    }
}

/// Returns whether an update moves a node group to this launch template version.
fn is_to(update: &Value, version: &str) -> bool {
    let mut parameters = update["params"].as_array().into_iter().flatten();
    parameters.any(|one| one["type"] == "LaunchTemplateVersion" && one["value"] == version)
}
