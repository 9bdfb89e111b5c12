//! The compressed form in which the control plane serves Works to agents.

use std::io::Read as _;

use flate2::bufread::GzDecoder;
use http::{HeaderValue, header};
use serde_json::json;

use super::noise;
use crate::e2e::{delivery::fixture::Fleet, propagation::create};

#[tokio::test(flavor = "multi_thread")]
async fn the_size_of_one_work_says_nothing_about_another() {
    let fleet = Fleet::start(1).await;
    let control_plane = &fleet.control_plane;
    let works = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works";
    let secret = noise(3000);
    for name in ["secret", "secret-guessed"] {
        let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": fleet.hub.namespace}, "data": {"text": secret}});
        let work = json!({"apiVersion": "work.karmada.io/v1alpha1", "kind": "Work", "metadata": {"name": name}, "spec": {"workload": {"manifests": [manifest]}}});
        create(control_plane, works, &work).await;
    }
    let mut connection = control_plane.agent_endpoint("m1").connect().await.unwrap();
    connection
        .headers
        .insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
    for query in ["", "?watch=true&timeoutSeconds=1"] {
        let response = connection.get(&format!("{works}{query}")).await.unwrap();
        assert_eq!(response.headers[header::CONTENT_ENCODING], "gzip");
        let mut text = String::new();
        GzDecoder::new(&response.body[..])
            .read_to_string(&mut text)
            .unwrap();
        let copies = text.matches(&secret).count();
        assert!(
            copies >= 2 && response.body.len() > copies * 3000,
            "{query}: {} bytes",
            response.body.len()
        );
    }
}
