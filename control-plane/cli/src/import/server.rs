//! Discovers and lists the resources of an API server.

use std::{collections::BTreeMap, fmt, path::Path, time::Duration};

use evenkeel_member::{client::ApiClient, watcher::escape};
use evenkeel_render::template::group_of;
use kube::config::Kubeconfig;
use serde_json::Value;

use super::{ImportError, plan};

const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
const PAGE_SIZE: usize = 250;

/// A kind in one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Resource {
    pub api_version: String,
    pub kind: String,
    pub plural: String,
}

impl Resource {
    pub(super) fn group(&self) -> &str {
        group_of(&self.api_version)
    }

    /// Returns the path of the objects in a namespace, or of all.
    pub(super) fn path(&self, namespace: Option<&str>) -> String {
        let scope = namespace.map_or_default(|name| format!("/namespaces/{}", escape(name)));
        format!("{}{scope}/{}", version_path(&self.api_version), self.plural)
    }

    pub(crate) fn object_path(&self, namespace: Option<&str>, name: &str) -> String {
        format!("{}/{}", self.path(namespace), escape(name))
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&evenkeel_render::overrides::qualified_kind(
            self.group(),
            &self.kind,
        ))
    }
}

fn version_path(api_version: &str) -> String {
    format!(
        "/{}/{api_version}",
        if api_version.contains('/') {
            "apis"
        } else {
            "api"
        }
    )
}

fn items<'a>(object: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    object[field].as_array().into_iter().flatten()
}

/// Karmada's API server, or this control plane's.
pub(super) struct Server {
    pub client: ApiClient,
    /// The flag that names the server, and its URL.
    description: String,
}

impl Server {
    pub(super) fn connect(
        flag: &str,
        kubeconfig: &Path,
        context: Option<&str>,
    ) -> Result<Self, ImportError> {
        let invalid =
            |why: String| ImportError::Server(format!("{flag}: {}: {why}", kubeconfig.display()));
        evenkeel_program::text::check(kubeconfig).map_err(|error| invalid(error.to_string()))?;
        let file = Kubeconfig::read_from(kubeconfig)
            .map_err(|error| invalid(evenkeel_member::client::error_chain(&error)))?;
        let mut config = evenkeel_member::kubeconfig::settings(&file, context)
            .map_err(|error| invalid(error.to_string()))?;
        crate::remote::use_proxy_of_environment(&mut config)
            .map_err(|error| invalid(error.to_string()))?;
        let description = format!("{flag}: {}", config.cluster_url);
        let client = kube::Client::try_from(config).map_err(|error| invalid(error.to_string()))?;
        Ok(Self {
            client: ApiClient::new(client, REQUEST_TIMEOUT),
            description,
        })
    }

    async fn get(&self, path: &str) -> Result<Value, ImportError> {
        let failed = |failure| {
            ImportError::Server(format!(
                "{}: failed to get {path}: {failure}",
                self.description
            ))
        };
        self.client.get(path).await.map_err(failed)
    }

    /// Returns the resources that can be listed and created, each group's preferred version first. Also returns a line for each
    /// group version that does not answer.
    pub(super) async fn resources(&self) -> Result<(Vec<Resource>, Vec<String>), ImportError> {
        let groups = self.get("/apis").await?;
        let versions = items(&groups, "groups").flat_map(|group| {
            [&group["preferredVersion"]]
                .into_iter()
                .chain(items(group, "versions"))
        });
        let mut versions: Vec<_> = ["v1"]
            .into_iter()
            .chain(versions.filter_map(|version| version["groupVersion"].as_str()))
            .collect();
        versions.dedup();
        let (mut resources, mut unread) = (Vec::new(), Vec::new());
        for api_version in versions {
            let listed = match self.get(&version_path(api_version)).await {
                Ok(listed) => listed,
                // These hold nothing, and their servers are optional.
                Err(_) if api_version.contains("metrics.k8s.io/") => continue,
                Err(failure) if api_version.starts_with("search.karmada.io/") => {
                    unread.push(failure.to_string());
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            let is_stored = |resource: &&Value| {
                ["list", "create"]
                    .iter()
                    .all(|verb| items(resource, "verbs").any(|served| served == verb))
            };
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let stored = items(&listed, "resources").filter(is_stored);
            resources.extend(stored.map(|one| Resource {
                api_version: api_version.to_owned(),
                kind: text(&one["kind"]),
                plural: text(&one["name"]),
            }));
        }
        Ok((resources, unread))
    }

    async fn list(&self, resource: &Resource) -> Result<Vec<Value>, ImportError> {
        let (mut objects, mut next) = (Vec::new(), String::new());
        loop {
            let page = self
                .get(&format!(
                    "{}?limit={PAGE_SIZE}&continue={}",
                    resource.path(None),
                    escape(&next)
                ))
                .await?;
            for mut object in items(&page, "items")
                .filter(|object| object.is_object())
                .cloned()
            {
                object["apiVersion"] = resource.api_version.as_str().into();
                object["kind"] = resource.kind.as_str().into();
                objects.push(object);
            }
            page["metadata"]["continue"]
                .as_str()
                .unwrap_or_default()
                .clone_into(&mut next);
            if next.is_empty() {
                return Ok(objects);
            }
        }
    }

    /// Returns the objects of every kind that may be imported, a custom resource in its CRD's storage version.
    pub(super) async fn objects(
        &self,
    ) -> Result<(BTreeMap<Resource, Vec<Value>>, Vec<String>), ImportError> {
        let (resources, unread) = self.resources().await?;
        if !resources
            .iter()
            .any(|resource| resource.group() == "cluster.karmada.io")
        {
            return Err(ImportError::Server(format!(
                "{}: this server has no cluster.karmada.io, so it is not Karmada's",
                self.description
            )));
        }
        let crds = Resource {
            api_version: "apiextensions.k8s.io/v1".into(),
            kind: "CustomResourceDefinition".into(),
            plural: "customresourcedefinitions".into(),
        };
        let crds = self.list(&crds).await?;
        let stored: Vec<_> = crds.iter().filter_map(plan::defined_resource).collect();
        let mut chosen = BTreeMap::new();
        for resource in resources
            .iter()
            .filter(|resource| stored.contains(resource))
            .chain(&resources)
        {
            chosen.entry(resource.to_string()).or_insert(resource);
        }
        let mut objects = BTreeMap::new();
        for resource in chosen
            .into_values()
            .filter(|resource| !plan::is_transient(resource))
        {
            objects.insert(resource.clone(), self.list(resource).await?);
        }
        Ok((objects, unread))
    }
}
