//! Registers the PlacementDecision kinds with the API server.

use std::sync::Arc;

use evenkeel_api::kind::{Registry, VirtualResource};
use evenkeel_runtime::Runtime;
use evenkeel_shared::binding::ResourceBinding;
use evenkeel_store::{Event, Resource};

use super::{
    Inventories,
    controller::is_inventory,
    decision::{DecisionApi, Decisions},
};

/// Serves PlacementDecisions until the runtime stops. Every replica calls this, not only the leader.
///
/// # Errors
/// Returns the name of a required kind that is not served.
pub async fn serve(runtime: &Runtime, registry: &Registry) -> Result<(), &'static str> {
    let inventories = Arc::<Inventories>::default();
    let table = registry.table();
    let bindings = table
        .find_kind("work.karmada.io", ResourceBinding::KIND)
        .ok_or(ResourceBinding::KIND)?
        .resource();
    let decisions_in = |api| -> Arc<dyn VirtualResource> {
        Arc::new(Decisions {
            bindings: bindings.clone(),
            inventories: Arc::clone(&inventories),
            api,
        })
    };
    let inventory_decisions = decisions_in(DecisionApi::ClusterInventory);
    registry.register(evenkeel_kinds::decisions(
        &inventory_decisions,
        decisions_in(DecisionApi::OpenClusterManagement),
    ));
    // The decisions name ClusterProfiles in the inventory namespaces, so each replica tracks those namespaces.
    let namespace_changed = move |event: &Event| {
        inventories.set(event.object.key.name(), is_inventory(event));
    };
    runtime
        .watch(Resource::new("", "namespaces"), namespace_changed)
        .await;
    Ok(())
}
