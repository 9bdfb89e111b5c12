//! What a team requests, against its quota.

use super::Checker;
use crate::history::{
    Cluster, Team,
    intent::{Intent, Written},
};

impl Checker {
    /// Returns what the copies of a team's other applications request, or what their templates could request if that is more.
    pub(super) fn requested_by_others(&self, team: Team, except: &str) -> u32 {
        let others = self
            .intent
            .now()
            .apps
            .values()
            .filter(|other| other.app.team() == team && other.app.name != except);
        others.map(|other| self.requests_at_most(other)).sum()
    }

    /// Returns the most that an application can count against a quota.
    pub(super) fn requests_at_most(&self, written: &Written) -> u32 {
        let name = &written.app.name;
        let versions = || {
            self.intent
                .since(0)
                .filter_map(|intent| intent.apps.get(name))
        };
        let millicpus = versions()
            .map(|version| version.app.millicpus)
            .max()
            .unwrap_or(0);
        let clusters = if written.active.mode.is_divided() {
            1
        } else {
            self.members.len()
        };
        // What a member's autoscaler has added does not make up for replicas in other clusters.
        let added: u32 = (self.setup.clusters())
            .filter(|cluster| self.intent.now().is_autoscaled(name, *cluster))
            .filter_map(|cluster| {
                let share = self.binding(written)?.share(cluster);
                self.held(cluster).live(name)?.replicas.checked_sub(share)
            })
            .sum();
        let written =
            written.app.replicas.max(1) * u32::try_from(clusters).unwrap_or(u32::MAX) + added;
        let held: u32 = self
            .members
            .iter()
            .filter_map(|held| held.copies.get(name))
            .map(|copy| copy.replicas)
            .sum();
        written.max(held) * millicpus
    }

    /// Promise 8: a team stays within its quota, unless its workloads could have exceeded the quota when it was set. No
    /// overall quota can stop an autoscaler in a member, so what that adds counts until a binding names it as the cause. Returns
    /// the application that most likely exceeds it, and a message.
    pub(super) fn exceeded_quota(&self, team: Team) -> Option<(String, String)> {
        let limit = self.intent.now().quotas.get(&team)?.overall;
        let clusters = u32::try_from(self.members.len()).ok()?;
        let asked = |intent: &Intent| -> u32 {
            let own = intent
                .apps
                .values()
                .filter(|written| written.app.team() == team);
            own.map(|Written { app, active, .. }| {
                app.replicas.max(1)
                    * app.millicpus
                    * if active.mode.is_divided() {
                        1
                    } else {
                        clusters
                    }
            })
            .sum()
        };
        let intents: Vec<_> = self.intent.since(0).collect();
        let is_unlimited = |intent: &&Intent| {
            intent
                .quotas
                .get(&team)
                .is_none_or(|quota| quota.overall > limit)
        };
        let before = intents.iter().rposition(is_unlimited)?;
        if intents[..=before]
            .iter()
            .any(|intent| asked(intent) > limit)
        {
            return None;
        }
        let is_reported = (self.intent.now().apps.values())
            .filter(|written| written.app.team() == team)
            .filter_map(|written| self.binding(written))
            .any(|binding| binding.blames_autoscaler);
        let usage = |written: &Written| -> Option<(u32, String)> {
            let targets = self
                .binding(written)?
                .clusters
                .iter()
                .filter(|(cluster, _)| !self.intent.now().cut_off.contains(cluster));
            let name = &written.app.name;
            // A move starts new replicas before it stops the old ones, which a quota allows.
            let requests = |(cluster, share): (&Cluster, &u32)| {
                let copy = self.held(*cluster).live(name)?;
                let is_autoscaled = self.intent.now().is_autoscaled(name, *cluster);
                Some(
                    copy.millicpus
                        * if is_autoscaled && !is_reported {
                            copy.replicas
                        } else {
                            copy.replicas.min(*share)
                        },
                )
            };
            Some((targets.filter_map(requests).sum(), name.clone()))
        };
        let own = self
            .intent
            .now()
            .apps
            .values()
            .filter(|written| written.app.team() == team && written.app.kind.serves());
        let usages: Vec<_> = own.filter_map(usage).collect();
        let total: u32 = usages.iter().map(|(usage, _)| usage).sum();
        let is_autoscaled = |name: &String| {
            self.intent
                .now()
                .autoscalers
                .keys()
                .any(|(app, _)| app == name)
        };
        let (_, suspect) = usages
            .into_iter()
            .max_by_key(|(usage, name)| (is_autoscaled(name), *usage))?;
        (total > limit).then(|| {
            (
                suspect,
                format!("and the rest of {team} request {total}m, with a quota of {limit}m"),
            )
        })
    }
}
