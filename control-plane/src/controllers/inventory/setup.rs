//! Puts the parts of the inventory together.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Derivation, Registry},
    loopback::Client,
};
use evenkeel_shared::binding::ResourceBinding;
use evenkeel_store::Store;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Inventories,
    controller::Controller,
    decision::{Decisions, Form},
};

/// Serves PlacementDecisions until `stop`: every process does.
///
/// # Errors
/// The name of a kind that is not served.
pub fn serve(
    store: &Store,
    client: &Client,
    registry: &Registry,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> Result<(), &'static str> {
    let inventories = Arc::<Inventories>::default();
    let table = registry.table();
    let bindings = table
        .find_kind("work.karmada.io", ResourceBinding::KIND)
        .ok_or(ResourceBinding::KIND)?
        .resource();
    let made = |form| -> Arc<dyn Derivation> {
        Arc::new(Decisions {
            bindings: bindings.clone(),
            inventories: Arc::clone(&inventories),
            form,
        })
    };
    let of_inventory = made(Form::ClusterInventory);
    registry.register(evenkeel_kinds::decisions(
        &of_inventory,
        made(Form::OpenClusterManagement),
    ));
    let controller = Controller::new(store.clone(), client.clone(), &table, inventories)?;
    let stop = stop.clone();
    tasks.spawn(async move { controller.look_on(stop).await });
    Ok(())
}

/// Keeps ClusterProfiles until `stop`: one process does, of all that share the store.
///
/// # Errors
/// The name of a kind that is not served.
pub fn start(
    store: &Store,
    client: &Client,
    registry: &Registry,
    controllers: &TaskTracker,
    stop: &CancellationToken,
) -> Result<(), &'static str> {
    let (store, client) = (store.clone(), client.clone());
    let controller = Controller::new(store, client, &registry.table(), Arc::default())?;
    let stop = stop.clone();
    controllers.spawn(async move { controller.run(stop).await });
    Ok(())
}
