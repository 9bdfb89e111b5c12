//! Promise 4: where an application has pods, it has the objects that they need.

use serde_json::Value;

use super::{Checker, Rule, world::text};
use crate::history::{Cluster, Setting, app::Kind, intent::Written, manifests::RELEASE_LABEL};

impl Checker {
    pub(super) fn missing_parts(&self, cluster: Cluster, written: &Written) -> Vec<(Rule, String)> {
        let (app, held) = (&written.app, self.held(cluster));
        let (name, team, mut found) = (app.name.as_str(), app.team().to_string(), Vec::new());
        let serving = held
            .pods_of(name)
            .filter(|pod| pod.serves())
            .map(|pod| &pod.config);
        // A CronJob may start a pod at any time.
        let scheduled = held
            .live(name)
            .filter(|_| app.kind == Kind::CronJob)
            .map(|copy| &copy.config);
        let mut needed: Vec<_> = serving
            .chain(scheduled)
            .map(|config| ("configmaps", config.as_str()))
            .collect();
        if !needed.is_empty() {
            needed.push(("serviceaccounts", name));
            needed.extend(
                self.reads_secret(name)
                    .then_some(("secrets", team.as_str())),
            );
            needed.extend(
                (self.setup.has(Setting::Budgets) && app.kind.serves())
                    .then_some(("poddisruptionbudgets", name)),
            );
            if app.has_service && held.get("services", name).is_none() {
                found.push((
                    Rule::ServiceMissing,
                    format!("serves in {cluster} without its Service"),
                ));
            }
        }
        found.extend(
            self.lost_selector(cluster, name)
                .map(|why| (Rule::ServiceSelectsNothing, why)),
        );
        // Nothing brings a deleted ConfigMap back once the strategy was removed.
        let is_kept = |object: &str| {
            let states = self.intent.since(0).filter_map(|one| one.apps.get(name));
            states.fold(true, |is_kept, state| {
                (state.configs.keys()).any(|config| app.config_name(*config) == object)
                    || (is_kept && (app.prunes || state.active.strategy.is_some()))
            })
        };
        let lacking = needed.iter().find(|(resource, object)| {
            held.get(resource, object).is_none() && (*resource != "configmaps" || is_kept(object))
        });
        found.extend(lacking.map(|(resource, object)| {
            (
                Rule::DependencyMissing,
                format!("serves in {cluster} without {resource}/{object}"),
            )
        }));
        found
    }

    /// A Service selects the pods of the copy beside it.
    fn lost_selector(&self, cluster: Cluster, app: &str) -> Option<String> {
        let held = self.held(cluster);
        let release = |labels: &Value| text(&labels[RELEASE_LABEL]).parse::<u32>().ok();
        let selected = release(&held.get("services", app)?["spec"]["selector"])?;
        let labelled = release(&held.live(app)?.object["spec"]["template"]["metadata"]["labels"])?;
        let which = if selected < labelled {
            "earlier"
        } else {
            "later"
        };
        (selected != labelled).then(|| format!("has pods of release {labelled} in {cluster}, where its Service selects the {which} release {selected}"))
    }
}
