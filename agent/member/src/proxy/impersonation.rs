//! Finds out whom the member lets the proxy impersonate.
//!
//! The member rejects a request if one of its groups is not allowed, so such groups are left out. That only removes permissions.

use std::{collections::HashMap, time::Duration};

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::{ApiClient, RequestError};

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
/// How long a review is reused. The member checks every request itself.
const REVIEW_LIFETIME: Duration = Duration::from_secs(5);
const MAX_REVIEWS: usize = 1024;

/// A resource, a namespace and a name. Empty ones stand for all.
type Subject = (&'static str, String, String);

pub(super) struct Impersonation {
    member: ApiClient,
    reviews: Mutex<HashMap<Subject, (Instant, bool)>>,
}

fn text(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}

impl Impersonation {
    pub(super) fn new(member: ApiClient) -> Self {
        Self {
            member,
            reviews: Mutex::default(),
        }
    }

    /// Removes the groups that may not be impersonated. Returns the user's name if that may not be impersonated either.
    pub(super) async fn narrow(
        &self,
        headers: &mut HeaderMap,
    ) -> Result<Option<String>, RequestError> {
        let Some(user) = headers.get(USER).map(text) else {
            return Ok(None);
        };
        let subject = match user
            .strip_prefix("system:serviceaccount:")
            .and_then(|rest| rest.split_once(':'))
        {
            Some((namespace, name)) => ("serviceaccounts", namespace.to_owned(), name.to_owned()),
            None => ("users", String::new(), user.clone()),
        };
        if !self.allows(subject).await? {
            return Ok(Some(user));
        }
        let groups: Vec<_> = headers.get_all(GROUP).iter().cloned().collect();
        headers.remove(GROUP);
        for group in groups {
            if self.allows(("groups", String::new(), text(&group))).await? {
                headers.append(GROUP, group);
            }
        }
        Ok(None)
    }

    async fn allows(&self, subject: Subject) -> Result<bool, RequestError> {
        // GKE Autopilot denies such groups by name, whatever RBAC grants for all.
        if subject.0 == "groups" && subject.2.starts_with("system:") {
            return self.review(subject).await;
        }
        Ok(self
            .review((subject.0, String::new(), String::new()))
            .await?
            || self.review(subject).await?)
    }

    async fn review(&self, subject: Subject) -> Result<bool, RequestError> {
        let known = self.reviews.lock().get(&subject).copied();
        if let Some((_, is_allowed)) = known.filter(|(at, _)| at.elapsed() < REVIEW_LIFETIME) {
            return Ok(is_allowed);
        }
        let (resource, namespace, name) = &subject;
        let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {"verb": "impersonate", "resource": resource, "namespace": namespace, "name": name}}});
        let is_allowed =
            self.member.create::<_, Value>(REVIEWS, &review).await?["status"]["allowed"] == true;
        let mut reviews = self.reviews.lock();
        if reviews.len() >= MAX_REVIEWS {
            reviews.clear();
        }
        reviews.insert(subject, (Instant::now(), is_allowed));
        Ok(is_allowed)
    }
}
