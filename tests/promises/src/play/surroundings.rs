//! Sets up the zone of a history, and what its members have from the start: ingress controllers, Gateways and CRDs.

use super::Player;
use crate::history::{Setting, Time, manifests, traffic, training};

/// The time within which an agent discovers a new kind, and reports it.
const DISCOVERY: Time = 45;

impl Player<'_> {
    pub(super) async fn prepare_surroundings(&mut self) -> Result<(), String> {
        for object in traffic::control_plane_objects(self.setup) {
            let path = manifests::path(&object);
            self.request(async |fleet| fleet.control_plane.apply(&path, &object).await)
                .await?;
        }
        let mut member_objects = traffic::member_objects(self.setup);
        if self.setup.has(Setting::Trainings) {
            member_objects.push(training::crd());
        }
        for object in member_objects {
            let path = manifests::path(&object);
            for index in 0..self.fleet.members.len() {
                self.request(async |fleet| {
                    fleet.members[index].objects.apply(&path, &object).await
                })
                .await?;
            }
            // A new CRD is not served at once.
            self.wait(1).await;
        }
        if self.setup.has(Setting::Routes) {
            self.wait(DISCOVERY).await;
        }
        Ok(())
    }
}
