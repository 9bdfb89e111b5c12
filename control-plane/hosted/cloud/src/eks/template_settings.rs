//! Reads, creates and garbage-collects versions of a cluster's managed launch template.

use evenkeel_hosted::{
    operation::Operation,
    provider::{Class, CloudError, Observation, OperationLookup},
};
use serde_json::{Value, json};

use super::{Eks, template};
use crate::invalid_config;

/// The version cache is cleared when it exceeds this size, so that deleted clusters do not accumulate in it.
const MAX_CACHED_VERSIONS: usize = 5_000;

/// A launch template version that was created for an operation.
pub(super) struct CreatedVersion {
    pub template: String,
    version: String,
}

impl CreatedVersion {
    /// Returns the `launchTemplate` reference for an EKS request.
    pub(crate) fn to_reference(&self) -> Value {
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
    pub(super) fn managed_template_id<'a>(&self, group: &'a Value) -> Option<&'a str> {
        let id = group["launchTemplate"]["id"].as_str();
        id.filter(|_| template::is_managed(&self.name, group))
    }

    /// Adds `launchTemplate.data` to each group that uses a managed template. If the data cannot be read, it is null and the rest
    /// of the observation still succeeds.
    pub(super) async fn load_template_data(&self, groups: &mut [Value]) {
        let mut is_readable = true;
        for group in groups {
            let Some(id) = self.managed_template_id(group).map(str::to_owned) else {
                continue;
            };
            let version = group["launchTemplate"]["version"].as_str();
            let data = match version {
                Some(version) if is_readable => self.get_version_data(&id, version).await,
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
    async fn get_version_data(
        &self,
        template: &str,
        number: &str,
    ) -> Result<Option<Value>, CloudError> {
        let key = (template.to_owned(), number.to_owned());
        let cached = self.cache.versions.lock().get(&key).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        let versions = self.aws.template_versions(template).await?;
        let versions = versions.into_iter();
        let versions =
            versions.map(|version| ((template.to_owned(), version.number), version.data));
        let mut cached = self.cache.versions.lock();
        let is_full = cached.len() > MAX_CACHED_VERSIONS;
        cached.retain(|(of, _), _| !is_full && of != template);
        cached.extend(versions);
        Ok(cached.get(&key).cloned())
    }

    /// Creates a launch template version for an operation, if the operation needs one.
    pub(super) async fn create_version_for(
        &self,
        operation: &Operation,
        observed: Option<&Observation>,
        token: &str,
    ) -> Result<Option<CreatedVersion>, CloudError> {
        let (group, template, mut data) = match operation {
            Operation::CreatePool { name, config } if template::is_needed(config) => (
                name,
                template::name(&self.name),
                template::data_for_group(config),
            ),
            Operation::UpdatePool {
                name,
                call,
                changes,
            } if call == "launchTemplate" => {
                let its = observed.map(|observed| &observed.preconditions["templates"][name]);
                let text = |field: &str| its.and_then(|its| its[field].as_str());
                let (id, version) = text("id").zip(text("version")).unwrap_or_default();
                let before = self.get_version_data(id, version).await?.ok_or_else(|| {
                    let field = format!("nodeGroups[{name}].launchTemplate");
                    invalid_config(
                        &field,
                        &format!("version {version} of launch template {id} was not found"),
                    )
                })?;
                let groups =
                    observed.and_then(|observed| observed.upstream["nodeGroups"].as_array());
                let group =
                    (groups.into_iter().flatten()).find(|group| group["nodegroupName"] == **name);
                let ami_type = group.map_or(&Value::Null, |group| &group["amiType"]);
                (
                    name,
                    id.to_owned(),
                    template::apply_changes(ami_type, &before, changes),
                )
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
        let created = match make().await {
            Err(error)
                if error.class == Class::NotFound && template == template::name(&self.name) =>
            {
                // EC2 may reject a token that another action has used.
                self.create_managed_template(&format!("template-{token}"))
                    .await?;
                make().await
            }
            created => created,
        };
        let (template, version) = created?;
        Ok(Some(CreatedVersion { template, version }))
    }

    async fn create_managed_template(&self, token: &str) -> Result<(), CloudError> {
        let name = template::name(&self.name);
        let first = template::placeholder_data();
        let created = self
            .aws
            .create_template(&name, template::TAG, &first, token);
        match created.await {
            Err(error) if error.class != Class::Exists => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes a version whose EKS request failed.
    pub(super) async fn delete_created_version(&self, created: &CreatedVersion) {
        let versions = [created.version.clone()];
        let deleted = self
            .aws
            .delete_template_versions(&created.template, &versions);
        self.log_cleanup_error(&created.template, deleted.await);
    }

    /// Deletes the versions that Evenkeel created and that no node group uses. If that fails, the next cleanup deletes
    /// them.
    pub(super) async fn clean_up_versions(&self, template: &str) {
        self.log_cleanup_error(template, self.delete_unused(template).await);
    }

    async fn delete_unused(&self, id: &str) -> Result<(), CloudError> {
        let versions = self.aws.template_versions(id).await?;
        let mut unused = template::owned_versions(&versions);
        for group in self.list_node_groups().await? {
            let its = &group["launchTemplate"];
            unused.retain(|version| its["id"] != id || its["version"] != version.as_str());
        }
        self.aws.delete_template_versions(id, &unused).await
    }

    /// Deletes the cluster's managed template. The cluster has no node groups at this point.
    pub(super) async fn delete_managed_template(&self) {
        let name = template::name(&self.name);
        self.log_cleanup_error(&name, self.aws.delete_template(&name).await);
    }

    /// Logs a failed cleanup. It is not an error, because a leftover launch template is free and blocks nothing.
    fn log_cleanup_error(&self, template: &str, deleted: Result<(), CloudError>) {
        match deleted {
            Err(error) if error.class != Class::NotFound => {
                tracing::warn!(cluster = self.name, template, %error, "failed to delete a launch template or its unused versions");
            }
            _ => {}
        }
    }

    /// Finds the outcome of an update of instance settings, through the version that was created with its token.
    pub(super) async fn find_template_update(
        &self,
        group: &str,
        token: &str,
    ) -> Result<OperationLookup, CloudError> {
        let Some(observed) = self.get_node_group(group).await? else {
            return Ok(OperationLookup::Nothing);
        };
        let Some(template) = self.managed_template_id(&observed) else {
            return Ok(OperationLookup::Nothing);
        };
        let versions = self.aws.template_versions(template).await?;
        let Some(version) = template::version_for_token(&versions, token) else {
            return Ok(OperationLookup::Nothing);
        };
        let running = self.running_updates(Some(group)).await?;
        let ours = running
            .iter()
            .find(|update| targets_version(update, version));
        if let Some(id) = ours.and_then(|update| update["id"].as_str()) {
            return Ok(OperationLookup::Running(with_template(id, Some(template))));
        }
        if observed["launchTemplate"]["version"] != version {
            return Ok(OperationLookup::Nothing);
        }
        self.clean_up_versions(template).await;
        Ok(OperationLookup::Done)
    }
}

/// Returns whether an update moves a node group to this launch template version.
fn targets_version(update: &Value, version: &str) -> bool {
    let mut parameters = update["params"].as_array().into_iter().flatten();
    parameters.any(|one| one["type"] == "LaunchTemplateVersion" && one["value"] == version)
}
