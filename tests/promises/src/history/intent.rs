//! What users have written and which faults are in force, after some steps of a history.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Action, Behaviour, Cluster, MemberField, Program, Quota, Team,
    app::{App, Edit, Kind, Policy},
    manifests,
    upgrade::Upgrade,
};

#[derive(Clone, Debug, Default)]
pub struct Intent {
    pub apps: BTreeMap<String, Written>,
    /// The applications that were deleted, as they last were.
    pub deleted: BTreeMap<String, Written>,
    pub bulk: BTreeMap<Team, u32>,
    /// How often each team has edited its Secret.
    pub secrets: BTreeMap<Team, u32>,
    /// The cluster to which each application's dispatching is suspended.
    pub suspended: BTreeMap<String, Cluster>,
    pub quotas: BTreeMap<Team, Quota>,
    pub restrictions: BTreeMap<Team, BTreeSet<Cluster>>,
    pub draining: BTreeSet<Cluster>,
    pub cut_off: BTreeSet<Cluster>,
    pub out_of_service: BTreeSet<Cluster>,
    pub behaviours: BTreeSet<(Cluster, Behaviour)>,
    pub autoscalers: BTreeMap<(String, Cluster), u32>,
    /// The pods that each application with a FederatedHPA needs.
    pub loads: BTreeMap<String, u32>,
    pub scheduled_minimums: BTreeMap<String, u32>,
    pub upgrade: Option<Upgrade>,
}

/// An application as its user has written it.
#[derive(Clone, Debug)]
pub struct Written {
    pub app: App,
    /// The policy in force. A Lazy policy waits for the next edit of the workload, apart from its strategy.
    pub active: Policy,
    /// How often the workload was re-created.
    pub incarnation: u32,
    /// The numbers of its ConfigMaps that exist, with their values.
    pub configs: BTreeMap<u32, u32>,
}

impl Written {
    fn edit(&mut self, edit: &Edit) {
        let before = self.app.clone();
        self.app.edit(edit);
        // A FederatedHPA writes the replicas that the manifest leaves out.
        let edits_workload = manifests::workload(&before) != manifests::workload(&self.app)
            || (self.app.is_fleet_autoscaled && before.replicas != self.app.replicas);
        if edits_workload || !self.app.lazy {
            self.active = self.app.policy.clone();
        }
        self.active.strategy = self.app.policy.strategy;
        // Kustomize prunes at once.
        if (self.active.strategy.is_some() || self.app.prunes)
            && !self.app.lazy
            && before.config != self.app.config
        {
            self.configs.remove(&before.config);
        }
        self.configs.insert(self.app.config, self.app.setting);
    }
}

impl Intent {
    /// Takes a step. Returns `false`, and changes nothing, if the step is not possible or has no effect.
    pub fn apply(&mut self, action: &Action) -> bool {
        let kind_of = |name: &str| self.apps.get(name).map(|written| written.app.kind);
        match action {
            Action::Create(app) => {
                let written = Written {
                    app: (**app).clone(),
                    active: app.policy.clone(),
                    incarnation: 0,
                    configs: BTreeMap::from([(app.config, app.setting)]),
                };
                self.apps.insert(app.name.clone(), written);
                true
            }
            Action::Edit(name, edit) | Action::Recreate(name, edit) => {
                let is_new = matches!(action, Action::Recreate(..));
                let Some(written) = self.apps.get_mut(name) else {
                    return false;
                };
                let kind = written.app.kind;
                let is_possible = match edit {
                    Edit::Label | Edit::Setting | Edit::Policy(_) => true,
                    Edit::Partition(_) => kind == Kind::StatefulSet,
                    Edit::Image(_) | Edit::Release(_) => kind != Kind::Job || is_new,
                    _ if kind == Kind::Job => is_new,
                    _ => kind.serves() || kind == Kind::Database,
                };
                if !is_possible {
                    return false;
                }
                written.edit(edit);
                if is_new {
                    written.incarnation += 1;
                    if written.app.is_fleet_autoscaled {
                        written.app.replicas = 1;
                    }
                    written.active = written.app.policy.clone();
                }
                true
            }
            Action::Delete(name) => {
                self.suspended.remove(name);
                let written = self.apps.remove_entry(name);
                self.deleted.extend(written.clone());
                written.is_some()
            }
            Action::Approve(name) | Action::Reject(name) => {
                (self.apps.get(name)).is_some_and(|written| written.app.policy.strategy.is_some())
            }
            Action::Upgrade(step) => step.apply(&mut self.upgrade),
            Action::Rebalance(name) => kind_of(name).is_some(),
            Action::EditPort(name, _) => self.apps.get(name).is_some_and(|one| one.app.has_service),
            Action::DeleteInMember(name, _) => kind_of(name) == Some(Kind::Deployment),
            Action::Bulk(team) => {
                *self.bulk.entry(*team).or_default() += 1;
                true
            }
            Action::RotateSecret(team) => {
                *self.secrets.entry(*team).or_default() += 1;
                true
            }
            Action::Suspend(name, cluster) => {
                (self.apps.get(name)).is_some_and(|written| !written.app.lazy)
                    && set(&mut self.suspended, name.clone(), *cluster)
            }
            Action::Quota(team, quota) => set(&mut self.quotas, *team, *quota),
            Action::Restrict(team, allowed) => set(&mut self.restrictions, *team, allowed.clone()),
            Action::Drain(cluster) => self.draining.insert(*cluster),
            Action::Uncordon(cluster) => self.draining.remove(cluster),
            Action::CutOff(cluster) => self.cut_off.insert(*cluster),
            Action::OutOfService(cluster) => {
                self.cut_off.contains(cluster) && self.out_of_service.insert(*cluster)
            }
            Action::Reconnect(cluster) => {
                self.out_of_service.remove(cluster);
                self.cut_off.remove(cluster)
            }
            Action::Crash(Program::ControlPlane | Program::Agent(_), _) => true,
            Action::Begin(cluster, behaviour) => {
                self.behaviours.insert((*cluster, behaviour.clone()))
            }
            Action::End(cluster, behaviour) => {
                self.behaviours.remove(&(*cluster, behaviour.clone()))
            }
            Action::Autoscale(name, cluster, replicas) => {
                kind_of(name).is_some_and(Kind::serves)
                    && set(&mut self.autoscalers, (name.clone(), *cluster), *replicas)
            }
            Action::Load(name, pods) => {
                kind_of(name).is_some() && set(&mut self.loads, name.clone(), Some(*pods))
            }
            Action::ScheduleMinimum(name, least) => {
                kind_of(name).is_some()
                    && set(&mut self.scheduled_minimums, name.clone(), Some(*least))
            }
            Action::SetInMember(name, _, field) => kind_of(name).is_some_and(|kind| match field {
                MemberField::Annotation => true,
                MemberField::HistoryLimit => kind.serves(),
                MemberField::Suspend => kind == Kind::Job,
                MemberField::WhenScaled => kind == Kind::StatefulSet,
            }),
        }
    }

    pub fn behaves(&self, cluster: Cluster, behaviour: Behaviour) -> bool {
        self.behaviours.contains(&(cluster, behaviour))
    }

    pub fn is_autoscaled(&self, app: &str, cluster: Cluster) -> bool {
        self.autoscalers.contains_key(&(app.to_owned(), cluster))
    }

    pub fn is_suspended(&self, app: &str, cluster: Cluster) -> bool {
        self.suspended.get(app) == Some(&cluster)
    }

    /// Returns whether a PlacementRestriction keeps a team out of a cluster.
    pub fn forbids(&self, team: Team, cluster: Cluster) -> bool {
        (self.restrictions.get(&team)).is_some_and(|allowed| !allowed.contains(&cluster))
    }

    /// Returns whether an application's policy and its team's restriction allow a cluster.
    pub fn allows(&self, written: &Written, cluster: Cluster) -> bool {
        let terms = &written.active.terms;
        !self.forbids(written.app.team(), cluster)
            && (terms.is_empty() || terms.iter().any(|term| term.contains(&cluster)))
    }

    /// Returns the steps that end all faults and give all approvals. Drains, autoscalers and limits stay.
    pub fn recovery(&self) -> Vec<Action> {
        let behaviours = self.behaviours.iter().cloned();
        (behaviours.map(|(cluster, behaviour)| Action::End(cluster, behaviour)))
            .chain(self.cut_off.iter().copied().map(Action::Reconnect))
            .chain((self.suspended.keys()).map(|name| Action::Suspend(name.clone(), None)))
            .chain(self.apps.keys().cloned().map(Action::Approve))
            .collect()
    }
}

/// Sets or removes an entry, and returns whether that changed it.
fn set<K: Ord, V: PartialEq + Clone>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> bool {
    match value {
        Some(value) => map.insert(key, value.clone()) != Some(value),
        None => map.remove(&key).is_some(),
    }
}
