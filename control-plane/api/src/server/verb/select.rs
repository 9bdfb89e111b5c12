//! Label and field selectors over stored objects.

use std::borrow::Cow;

use evenkeel_shared::selector::{FieldSelector, LabelSelector};
use evenkeel_store::{Object, Scope};
use serde_json::Value;

use super::ResourceRequest;
use crate::{kind::Kind, object::encode, request::query::ListOptions, status::StatusError};

/// The label and field selectors of a list or watch.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selectors {
    labels: LabelSelector,
    fields: FieldSelector,
    /// Whether fields are read from the object's JSON. A CRD's selectable fields may have changed since the object was indexed.
    by_content: bool,
    /// What a view requires of the JSON.
    text: Option<String>,
}

impl Selectors {
    pub(crate) fn parse(options: &ListOptions, kind: &Kind) -> Result<Self, StatusError> {
        let invalid = |parameter: &str, selector: &str, why: &str| {
            StatusError::bad_request(format!("invalid {parameter} {selector:?}: {why}"))
        };
        let labels = LabelSelector::parse(&options.label_selector)
            .map_err(|error| invalid("labelSelector", &options.label_selector, &error.0))?;
        let fields = FieldSelector::parse(&options.field_selector)
            .map_err(|error| invalid("fieldSelector", &options.field_selector, &error.0))?;
        for term in &fields.terms {
            let path = term.path.as_str();
            if matches!(path, "metadata.name" | "metadata.namespace")
                || kind.selectable_fields.contains(&path)
            {
                continue;
            }
            return Err(StatusError::bad_request(
                if kind.builtin && kind.selectable_fields.is_empty() {
                    format!(
                        "\"{path}\" is not a known field selector: only \"metadata.name\", \"metadata.namespace\""
                    )
                } else if kind.builtin && kind.kind == "Job" {
                    format!("field label \"{path}\" not supported for Job")
                } else {
                    format!("field label not supported: {path}")
                },
            ));
        }
        let by_content = kind.custom
            && fields
                .terms
                .iter()
                .any(|term| !term.path.starts_with("metadata."));
        let text = kind
            .conversion
            .as_ref()
            .and_then(|view| view.required_text());
        Ok(Self {
            text: text.map(str::to_owned),
            labels,
            fields,
            by_content,
        })
    }

    /// Returns whether there are no selectors.
    pub(crate) fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.fields.is_empty() && self.text.is_none()
    }

    /// Returns whether no edit can change whether an object matches.
    pub(crate) fn is_by_name(&self) -> bool {
        let mut paths = self.fields.terms.iter().map(|term| term.path.as_str());
        self.labels.is_empty()
            && self.text.is_none()
            && paths.all(|path| matches!(path, "metadata.name" | "metadata.namespace"))
    }

    pub(crate) fn matches(&self, object: &Object) -> bool {
        if self.is_empty() {
            return true;
        }
        if let Some(text) = &self.text
            && memchr::memmem::find(&object.json, text.as_bytes()).is_none()
        {
            return false;
        }
        let attributes = &object.attributes;
        let content = if self.by_content {
            serde_json::from_slice::<Value>(&object.json).unwrap_or_default()
        } else {
            Value::Null
        };
        self.labels.matches(|key| attributes.label(key))
            && self.fields.terms.iter().all(|term| {
                let path = term.path.as_str();
                let value = match path {
                    "metadata.name" => Cow::Borrowed(object.key.name()),
                    "metadata.namespace" => {
                        Cow::Borrowed(object.key.namespace().unwrap_or_default())
                    }
                    path if self.by_content => Cow::Owned(encode::field(&content, path)),
                    path => attributes
                        .fields
                        .binary_search_by(|(name, _)| name.as_ref().cmp(path))
                        .map_or("".into(), |index| {
                            Cow::Borrowed(attributes.fields[index].1.as_ref())
                        }),
                };
                (*value == *term.value) == term.equal
            })
    }

    /// Returns the narrowest scope that contains all selected objects: a single object if a field selector names it.
    pub(crate) fn scope(&self, request: &ResourceRequest) -> Scope {
        let resource = request.resource();
        let namespace = request
            .namespace
            .as_deref()
            .or_else(|| self.fields.required("metadata.namespace"))
            .filter(|namespace| request.is_namespaced() && !namespace.is_empty());
        let name = if request.name.is_empty() {
            self.fields.required("metadata.name")
        } else {
            Some(request.name.as_str())
        };
        Scope {
            resource,
            namespace: namespace.map(Into::into),
            name: name
                .filter(|_| namespace.is_some() || !request.is_namespaced())
                .map(Into::into),
        }
    }
}

/// Returns the name to which `fieldSelector=metadata.name=…` limits a list or watch. Authorization uses it.
pub(crate) fn selected_name(field_selector: &str) -> Option<String> {
    let fields = FieldSelector::parse(field_selector).ok()?;
    fields.required("metadata.name").map(str::to_owned)
}
