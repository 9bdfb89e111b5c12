//! Automatic rotation of an agent's client certificate.

use std::time::Duration;

use evenkeel_tests::{
    ca::Validity,
    harness::{Agent, ControlPlane, Target, eventually, throughout},
};
use jiff::SignedDuration;

use crate::e2e::JOINS;

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_renews_its_certificate_before_expiry_and_stays_ready() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let mut agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;

    // Replace the agent's certificate with one that is past two thirds of its lifetime.
    agent.kill();
    let remaining = Duration::from_secs(20);
    let validity = Validity {
        from: SignedDuration::from_secs(-45),
        until: SignedDuration::try_from(remaining).unwrap(),
    };
    let short_lived = control_plane
        .signing_ca()
        .client(
            "system:karmada:agent:alpha",
            &["system:karmada:agents"],
            validity,
        )
        .unwrap();
    let path = agent.folder.path().join("identity").join("client.pem");
    let text = format!("{}{}", short_lived.certificate, short_lived.key);
    std::fs::write(&path, &text).unwrap();
    agent.restart();
    eventually("the certificate is renewed", remaining, async || {
        let now = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
        if now == text {
            Err("the certificate is unchanged".to_owned())
        } else {
            Ok(())
        }
    })
    .await;
    // Outlast the short-lived certificate, to show that the agent does not depend on a connection that it opened with it.
    throughout(
        "Ready stays True",
        remaining + Duration::from_secs(5),
        async || match control_plane.readiness("alpha").await? {
            (status, _) if status == "True" => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    agent.wait_for_readyz(200, JOINS).await;
}
