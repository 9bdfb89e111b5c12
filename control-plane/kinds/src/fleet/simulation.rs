//! `placement.evenkeel.io/v1alpha1`: PlacementSimulation, a request that is answered and not stored.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::{
    kind::{ActionHandler, Kind, KindScope, Storage},
    openapi::Packed,
};
use evenkeel_shared::{
    openapi::Shape as _,
    simulation::{self, PlacementSimulation, PlacementSimulationSpec, PlacementSimulationStatus},
};

use super::typed::Typed;

const SIMULATION: Typed<PlacementSimulationSpec, PlacementSimulationStatus> = Typed {
    default: |_| {},
    validate: |spec, _| simulation::validate(spec),
    warn: None,
    status: Some(PhantomData),
};

/// Returns the kind, whose requests `handler` answers.
pub fn kind(handler: Arc<dyn ActionHandler>) -> Kind {
    Kind {
        scope: KindScope::Cluster,
        storage: Storage::Deed(handler),
        strategy: Arc::new(SIMULATION),
        openapi: Some(Packed::of_value(&PlacementSimulation::shape())),
        // `spec.apply` may hold Secrets.
        confidential: true,
        ..Kind::new(
            simulation::GROUP,
            "v1alpha1",
            PlacementSimulation::KIND,
            "placementsimulations",
            "placementsimulation",
        )
    }
}
