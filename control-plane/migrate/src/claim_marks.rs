//! Takes the claim marks off the templates. Releases up to 0.4.0 wrote them, and nothing keeps them current any longer.

use evenkeel_render::{claim_marks, template::group_of};
use evenkeel_store::{Key, Resource, Scope};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{
    MigrationError,
    objects::{CONCURRENT_WRITES, Objects, decode},
};

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    for plural in ["resourcebindings", "clusterresourcebindings"] {
        let bindings = objects.list(&Scope::all(Resource::new("work.karmada.io", plural)));
        stream::iter(bindings)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_WRITES, |binding| async move {
                let binding = decode(&binding.object());
                let named = |field: &str| binding["spec"]["resource"][field].as_str();
                let group = group_of(named("apiVersion").unwrap_or_default());
                let Some(resource) = objects.resource_of(group, named("kind").unwrap_or_default())
                else {
                    return Ok(());
                };
                let namespace = named("namespace").filter(|name| !name.is_empty());
                let key = Key::new(resource, namespace, named("name").unwrap_or_default());
                let Some(template) = objects.get(&key) else {
                    return Ok(());
                };
                objects
                    .convert(&template, |object| {
                        claim_marks::remove(&mut object["metadata"]);
                    })
                    .await
            })
            .await?;
    }
    Ok(())
}
