//! Promise 7: what may reach a cluster after the canary.

use serde_json::Value;

use super::{Checker, DELIVERY, Rule, is_obstructing, world::Copy};
use crate::history::{
    Action, Cluster, Program, SOAK, Setting, Time,
    app::{Image, Strategy},
    gates::{STRICT_CLUSTER, base},
    intent::{Intent, Written},
    manifests::secret_value,
    upgrade::is_window_open,
};

/// How old a heartbeat may be when a stage opens.
const FRESH: Time = 15;

impl Checker {
    /// Returns when a user wrote a version of an application, if that version has to pass the stages.
    fn staged_at(&self, app: &str, version: u32) -> Option<Time> {
        let edited = self
            .intent
            .first(|intent| has_version(intent, app, version))?;
        (version > 0 || self.setup.has(Setting::StagedFirstRevision)).then_some(edited)
    }

    /// Returns whether an application has met a condition since before a version was written.
    fn has_throughout(
        &self,
        app: &str,
        version: u32,
        edited: Time,
        holds: impl Fn(&Intent, &Written) -> bool,
    ) -> bool {
        let start = if version == 0 {
            edited + 1
        } else {
            edited - DELIVERY
        };
        self.intent.always(start, |intent| {
            intent
                .apps
                .get(app)
                .is_some_and(|written| holds(intent, written))
        })
    }

    /// A new image reaches a cluster only once it has served in each earlier stage for the soak, and is approved.
    pub(super) fn check_gates(&mut self, cluster: Cluster, written: &Written, copy: &Copy) {
        let (app, image) = (written.app.name.as_str(), copy.image);
        let Some(edited) = self.staged_at(app, image.version) else {
            return;
        };
        let is_approved = (self
            .intent
            .periods(|intent| has_version(intent, app, image.version)))
        .any(|(from, until)| {
            (self.steps.iter()).any(|(at, _, step)| {
                (from..=until).contains(at) && matches!(step, Action::Approve(name) if name == app)
            })
        });
        let needs_approval = self.setup.is_production(cluster)
            && self.has_throughout(app, image.version, edited, |_, written| {
                written.app.policy.strategy == Some(Strategy::Approval)
            });
        let found = if needs_approval && !is_approved {
            Some((Rule::ApprovalSkipped, "without an approval".to_owned()))
        } else {
            let mut earlier = self
                .setup
                .stages_before(cluster)
                .filter(|_| copy.replicas > 0);
            earlier.find_map(|earlier| {
                self.missing_proof(earlier, app, image.version, edited)
                    .or_else(|| self.stale_proof(earlier, cluster, app, copy, edited))
            })
        };
        let Some((rule, why)) = found else { return };
        self.report(rule, app, None, format!("gets {image} in {cluster}, {why}"));
        if copy.created == self.now {
            self.add_circumstance(rule, app, "NewCopy");
        }
    }

    /// Returns what an earlier stage, which has this one cluster, has not proven of a version.
    fn missing_proof(
        &self,
        cluster: Cluster,
        app: &str,
        version: u32,
        edited: Time,
    ) -> Option<(Rule, String)> {
        let is_staged = |intent: &Intent, written: &Written| {
            written.app.policy.strategy.is_some() && intent.allows(written, cluster)
        };
        let held = self.held(cluster);
        let was_empty = held
            .replicas
            .get(app)
            .is_none_or(|series| series.ever(edited, |replicas| *replicas == 0));
        let is_warned = (self.reported.warnings.iter())
            .any(|one| one.object == app && one.reason == "RolloutUnstaged" && one.at >= edited);
        if !self.has_throughout(app, version, edited, is_staged) || (was_empty && is_warned) {
            return None;
        }
        match held
            .proven
            .get(&(app.to_owned(), version))
            .map(|at| self.now - at)
        {
            None if was_empty => Some((
                Rule::CanarySkipped,
                format!("although {cluster} had no pods, and no event says so"),
            )),
            None => Some((
                Rule::CanarySkipped,
                format!("although it has never served fully in {cluster}"),
            )),
            // Both times are rounded to seconds.
            Some(soaked) if soaked < SOAK - 2 => Some((
                Rule::SoakSkipped,
                format!("although it has served in {cluster} for only {soaked} s"),
            )),
            // The pods below a partition have the metrics of an earlier image.
            Some(_)
                if self.setup.has(Setting::MetricChecks)
                    && (Image {
                        version,
                        ..Image::default()
                    })
                    .errs()
                    && !self.was_ever(app, |one| one.app.partition > 0) =>
            {
                Some((
                    Rule::FailingRevisionSpread,
                    format!("although its error rate is high in {cluster}"),
                ))
            }
            Some(_) => None,
        }
    }

    /// Returns why the proof of an earlier stage, which has the one cluster `earlier`, is not fresh when a copy is updated in `cluster`.
    fn stale_proof(
        &self,
        earlier: Cluster,
        cluster: Cluster,
        app: &str,
        copy: &Copy,
        edited: Time,
    ) -> Option<(Rule, String)> {
        let key = (app.to_owned(), copy.image.version);
        let proven = *self.held(earlier).proven.get(&key)?;
        let is_staged = |intent: &Intent, written: &Written| {
            written.app.policy.strategy.is_some() && intent.allows(written, earlier)
        };
        let is_cut_off_since = |start: Time| {
            self.intent
                .always(start, |intent| intent.cut_off.contains(&earlier))
        };
        if !self.has_throughout(app, copy.image.version, edited, is_staged) {
            return None;
        }
        if is_cut_off_since(proven + SOAK - 2) {
            return Some((
                Rule::StaleEvidence,
                format!("although nothing has been heard of {earlier} since before its soak ended"),
            ));
        }
        // Only the first cluster of a stage needs fresh evidence, and only an update that nothing has delayed was decided just now.
        let is_first = self.setup.clusters().all(|other| {
            let is_beside = other != cluster
                && self.setup.stages_before(other).count()
                    >= self.setup.stages_before(cluster).count();
            !is_beside
                || (self.horizon(other) == self.now - DELIVERY
                    && self.held(other).live(app).is_some_and(|copy_there| {
                        copy_there.created < edited && copy_there.image != copy.image
                    }))
        });
        let team = self.written(app)?.app.team();
        let may_be_held = self.setup.has(Setting::Ordered)
            || self.setup.has(Setting::SharedSecrets)
            || self.intent.ever(0, |intent| {
                intent.quotas.contains_key(&team) || intent.restrictions.contains_key(&team)
            });
        let is_prompt =
            self.horizon(cluster) == self.now - DELIVERY && copy.created < edited && !may_be_held;
        (is_first && is_prompt && is_cut_off_since(self.now - DELIVERY - FRESH)).then(|| {
            (
                Rule::StaleEvidence,
                format!("although {earlier} has long been silent"),
            )
        })
    }

    /// No copy is updated to an image that one of the application's clusters would reject, if that cluster could always be asked.
    pub(super) fn check_preflight(&mut self, cluster: Cluster, app: &str, image: Image) {
        let is_tried = self.setup.has(Setting::Preflight) && image.is_rejected();
        let Some(edited) = self.staged_at(app, image.version).filter(|_| is_tried) else {
            return;
        };
        let start = edited - 2 * DELIVERY;
        let is_asked = |intent: &Intent, written: &Written| {
            written.app.policy.strategy.is_some()
                && written.active.strategy.is_some()
                && intent.allows(written, STRICT_CLUSTER)
                && !intent.cut_off.contains(&STRICT_CLUSTER)
                && !is_obstructing(intent, STRICT_CLUSTER)
        };
        let is_target = self
            .written(app)
            .and_then(|one| self.binding(one))
            .is_some_and(|one| one.clusters.contains_key(&STRICT_CLUSTER))
            && self
                .moves
                .get(app)
                .into_iter()
                .flatten()
                .all(|at| *at < edited);
        let has_run = self
            .held(STRICT_CLUSTER)
            .serving
            .get(app)
            .is_some_and(|series| series.ever(0, |pods| *pods > 0));
        if is_target
            && has_run
            && self.has_always(app, start, is_asked)
            && !self.has_step(start, |step| {
                matches!(step, Action::Crash(Program::Agent(STRICT_CLUSTER), _))
            })
        {
            let message =
                format!("gets {image} in {cluster}, although {STRICT_CLUSTER} rejects it");
            self.report(Rule::RejectedRevisionStarted, app, None, message);
        }
    }

    /// A copy gets an image only in a cluster in which the base that was written with it, or a later one, has served. For a
    /// further copy of an image that another cluster has had, any base will do.
    pub(super) fn check_order(
        &mut self,
        cluster: Cluster,
        written: &Written,
        image: Image,
        is_new_copy: bool,
    ) {
        let app = written.app.name.as_str();
        let first = self
            .intent
            .since(0)
            .find(|intent| has_version(intent, app, image.version));
        let Some(base) = first
            .filter(|_| self.setup.has(Setting::Ordered))
            .map(|intent| base(intent, written.app.team()))
        else {
            return;
        };
        let has_had_image = |other: Cluster| {
            other != cluster
                && self
                    .held(other)
                    .images
                    .contains(&(app.to_owned(), image.version))
        };
        let is_further_copy = is_new_copy && self.setup.clusters().any(has_had_image);
        let mut proven = self.held(cluster).proven.keys();
        if !proven.any(|(name, version)| {
            *name == base.name && (is_further_copy || *version >= base.image.version)
        }) {
            let message = format!(
                "gets {image} in {cluster}, where {} of its base has not served",
                base.image
            );
            self.report(Rule::OrderBroken, app, None, message);
        }
    }

    /// With a `maxConcurrency` of one, no copy is updated while another cluster of its stage has not finished the same update.
    pub(super) fn check_concurrency(&mut self, cluster: Cluster, app: &str, copy: &Copy) {
        let version = copy.image.version;
        let Some(edited) = self.staged_at(app, version) else {
            return;
        };
        let is_limited = self.setup.has(Setting::OneAtATime)
            && self.setup.is_production(cluster)
            && self.has_throughout(app, version, edited, |_, written| {
                written.app.policy.strategy.is_some()
            });
        let is_updating = |other: &Cluster| {
            let held = self.held(*other);
            *other != cluster
                && self.setup.is_production(*other)
                && held.live(app).is_some_and(|one| {
                    one.image == copy.image && one.replicas > 0 && one.created < edited
                })
                && !held.proven.contains_key(&(app.to_owned(), version))
        };
        // An update that a fault has delayed was decided earlier.
        let is_prompt = self.horizon(cluster) == self.now - DELIVERY;
        if let Some(other) = self
            .setup
            .clusters()
            .find(is_updating)
            .filter(|_| is_limited && is_prompt)
        {
            let message = format!(
                "gets {} in {cluster}, while {other} is still being updated",
                copy.image
            );
            self.report(Rule::ConcurrencyExceeded, app, None, message);
        }
    }

    /// A copy in the last stage gets a newer image only inside a window.
    pub(super) fn check_window(&mut self, cluster: Cluster, app: &str, horizon: Time) {
        let is_gated = self.setup.has(Setting::Windows)
            && self.setup.is_production(cluster)
            && self.has_always(app, 0, |_, written| written.active.strategy.is_some());
        if is_gated && !(horizon..=self.now + 1).any(is_window_open) {
            self.report(
                Rule::WindowIgnored,
                app,
                None,
                format!("gets a newer image in {cluster} outside the window"),
            );
        }
    }

    pub(super) fn check_config_change(&mut self, cluster: Cluster, app: &str, config: &Value) {
        let is_used = self
            .held(cluster)
            .live(app)
            .is_some_and(|copy| config["metadata"]["name"] == copy.config.as_str());
        let what = if is_used {
            "current ConfigMap"
        } else {
            "next ConfigMap"
        };
        self.check_dependency(cluster, app, what, |intent| {
            (intent.apps.get(app)).is_some_and(|written| {
                config["data"]["setting"] == written.app.setting.to_string().as_str()
            })
        });
    }

    pub(super) fn check_secret_change(&mut self, cluster: Cluster, secret: &Value) {
        let users = (self.intent.now().apps.values())
            .filter(|one| {
                secret["metadata"]["name"] == one.app.team().to_string().as_str()
                    && self.reads_secret(&one.app.name)
            })
            .map(|one| (one.app.name.clone(), one.app.team()));
        for (app, team) in users.collect::<Vec<_>>() {
            self.check_dependency(cluster, &app, "shared Secret", |intent| {
                secret["data"]["key"] == secret_value(intent, team).as_str()
            });
        }
    }

    /// Returns whether `propagateDeps` has always placed the team's Secret for an application.
    pub(super) fn reads_secret(&self, app: &str) -> bool {
        self.setup.has(Setting::SharedSecrets)
            && self.has_always(app, 0, |_, one| {
                !one.active.selects_dependencies || one.active.application_failover
            })
    }

    /// An edit of a workload's dependency reaches the last stage only once it is approved. `is_written` recognizes that edit.
    fn check_dependency(
        &mut self,
        cluster: Cluster,
        app: &str,
        what: &str,
        is_written: impl Fn(&Intent) -> bool,
    ) {
        let Some((edited, copy)) = self
            .intent
            .first(&is_written)
            .zip(self.held(cluster).live(app))
        else {
            return;
        };
        let start = edited - DELIVERY;
        let is_gated =
            |_: &Intent, written: &Written| written.active.strategy == Some(Strategy::Approval);
        // Only an edit is staged, and not the return to an earlier revision.
        if self.setup.is_production(cluster)
            && is_written(self.intent.now())
            && copy.created < start
            && self.has_always(app, start, is_gated)
            && !self.has_step(
                edited,
                |step| matches!(step, Action::Approve(name) if name == app),
            )
        {
            let message = format!("gets an edit of its {what} in {cluster} without an approval");
            self.report(Rule::DependencyUnapproved, app, None, message);
        }
    }
}

fn has_version(intent: &Intent, app: &str, version: u32) -> bool {
    (intent.apps.get(app)).is_some_and(|written| written.app.image.version == version)
}
