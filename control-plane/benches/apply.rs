//! Benchmarks server-side apply of a Deployment through the whole handler, including defaulting, validation and warnings,
//! but without sockets, RBAC or disk.
//!
//! `cargo bench -p evenkeel-control-plane --bench apply`

use std::sync::Arc;

use bytes::Bytes;
use criterion::{Criterion, criterion_group, criterion_main};
use evenkeel_api::{
    Server,
    auth::{Attributes, Authorizer, Decision, UserInfo},
    kind::Registry,
};
use evenkeel_store::{Store, StoreOptions};
use http::Request;
use http_body_util::{BodyExt as _, Full};
use serde_json::Value;
use tokio::runtime::Runtime;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

struct AllowAll;

impl Authorizer for AllowAll {
    fn authorize(&self, _: &UserInfo, _: &Attributes) -> Decision {
        Decision::Allow
    }
}

/// Returns a Deployment like those of Helm charts: two containers with ports, environment, resources and probes.
fn deployment(image: &str) -> Bytes {
    let text = include_str!("deployment.json");
    let text = text.replace("$NAME", "d").replace("$IMAGE", image);
    let object: Value = serde_json::from_str(&text).expect("JSON");
    object.to_string().into()
}

async fn apply(server: &Arc<Server>, body: Bytes) -> Bytes {
    let request =
        Request::patch("/apis/apps/v1/namespaces/a/deployments/d?fieldManager=m&force=true")
            .header("content-type", "application/apply-patch+yaml")
            .body(Full::new(body));
    let (head, body) = server
        .answer(request.expect("a request"))
        .await
        .into_parts();
    let body = body.collect().await.expect("a body").to_bytes();
    assert!(head.status.is_success(), "{body:?}");
    body
}

fn applies(criterion: &mut Criterion) {
    let runtime = Runtime::new().expect("a runtime");
    let server = runtime.block_on(async {
        let store = Store::in_memory(StoreOptions::new(evenkeel_kinds::attributes()));
        Server::builder(store, Arc::new(Registry::new(evenkeel_kinds::kubernetes())))
            .authorizer(Arc::new(AllowAll))
            .build()
    });
    for (name, images) in [
        ("apply a Deployment, nothing new", ["image:1", "image:1"]),
        ("apply a Deployment, another image", ["image:1", "image:2"]),
    ] {
        let mut bodies = images.map(deployment);
        criterion.bench_function(name, |bencher| {
            bencher.to_async(&runtime).iter(|| {
                bodies.reverse();
                apply(&server, bodies[0].clone())
            });
        });
    }
}

criterion_group!(benches, applies);
criterion_main!(benches);
