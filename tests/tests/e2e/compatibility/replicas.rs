//! The first replica of this build stops those of the release in `EVENKEEL_PREVIOUS_BIN_DIR`.

use std::{path::Path, time::Duration};

use evenkeel_tests::harness::{
    Agent, ControlPlane, Target, Timings, etcd::Etcd, eventually, throughout,
};

use crate::e2e::{ARRIVES, JOINS, operations::assert_has};

async fn wait_for_exit(replica: &mut ControlPlane) -> String {
    let status = eventually("the replica stops", ARRIVES, async || {
        replica.process().exit_status().ok_or("it runs")
    })
    .await;
    assert!(!status.success(), "{status}");
    replica.process().log()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the programs of the last release: ./tests/run.sh upgrade"]
async fn old_replicas_stop_and_cannot_start_again() {
    let previous = std::env::var_os("EVENKEEL_PREVIOUS_BIN_DIR").expect("the last release");
    let etcd = Etcd::start();
    let flag = etcd.flag();
    let mut leader = ControlPlane::start_previous(Timings::SHORT, &[&flag]).await;
    let mut frozen = ControlPlane::start_previous(Timings::SHORT, &[&flag]).await;
    let mut upgraded = ControlPlane::start_previous(Timings::SHORT, &[&flag]).await;
    let member = Target::simulated("alpha", "eu-west-1").await;
    let _agent = Agent::join_previous(&upgraded, &member);
    upgraded.wait_for_full_status("alpha", JOINS).await;

    frozen.process().signal("STOP");
    upgraded.restart().await;
    assert_has(&wait_for_exit(&mut leader).await, &["upgrade this replica"]);
    frozen.process().signal("CONT");
    assert_has(&wait_for_exit(&mut frozen).await, &["upgrade this replica"]);
    leader.restart_as(&Path::new(&previous).join("evenkeel-control-plane"));
    let refusal = format!("has format {}", evenkeel_store::FORMAT);
    assert_has(&wait_for_exit(&mut leader).await, &[&refusal]);

    // The agent of that release goes on.
    throughout(
        "the cluster is Ready",
        Duration::from_secs(10),
        async || {
            let cluster = upgraded
                .object("/apis/cluster.karmada.io/v1alpha1/clusters/alpha")
                .await?;
            let ready = crate::e2e::delivery::fixture::condition(&cluster, "Ready");
            if ready["status"] == "True" {
                Ok(())
            } else {
                Err(ready.to_string())
            }
        },
    )
    .await;
    frozen.restart().await;
}
