use evenkeel_hosted::provider::{Finding, UpgradeReadiness};
use evenkeel_shared::upgrade::{DeprecatedApi, DeprecationReport};

use crate::findings::{Findings, Manifest};

fn clean() -> Findings {
    Findings {
        manifests: Vec::new(),
        gauge: Ok(DeprecationReport::default()),
        cloud: None,
        losses: Ok(Vec::new()),
    }
}

fn ids(findings: &Findings, minors: (u64, u64)) -> Vec<String> {
    findings
        .blocks("a", minors, None)
        .into_iter()
        .map(|block| block.id)
        .collect()
}

fn policy(name: &str) -> Manifest {
    Manifest {
        api_version: "admissionregistration.k8s.io/v1beta1".into(),
        kind: "ValidatingAdmissionPolicy".into(),
        name: name.into(),
    }
}

#[test]
fn only_a_removal_between_the_versions_blocks() {
    let api = DeprecatedApi {
        api_version: "x/v1beta1".into(),
        resource: "things".into(),
        removed_in: 34,
    };
    let gauge = Ok(DeprecationReport {
        apis: vec![api],
        ..DeprecationReport::default()
    });
    let findings = Findings {
        manifests: vec![policy("one")],
        gauge,
        ..clean()
    };
    for (minors, count) in [((32, 33), 0), ((33, 34), 2), ((32, 35), 2), ((34, 35), 0)] {
        assert_eq!(ids(&findings, minors).len(), count, "{minors:?}");
    }
}

#[test]
fn a_confirmation_does_not_cover_a_further_object() {
    let of = |manifests| {
        ids(
            &Findings {
                manifests,
                ..clean()
            },
            (33, 34),
        )
    };
    assert_eq!(
        of(vec![policy("one"), policy("two")]),
        of(vec![policy("two"), policy("one")])
    );
    assert_ne!(
        of(vec![policy("one")]),
        of(vec![policy("one"), policy("two")])
    );
}

#[test]
fn a_check_that_could_not_be_made_blocks() {
    let findings = Findings {
        gauge: Err("no".into()),
        cloud: Some(Err("no".into())),
        losses: Err("no".into()),
        ..clean()
    };
    assert_eq!(
        ids(&findings, (33, 34)),
        ["a-unchecked-apis", "a-unchecked-cloud", "a-unchecked-loss"]
    );
}

#[test]
fn the_cloud_has_to_offer_every_version_on_the_way() {
    let warning = |name: &str, minor| Finding {
        name: name.into(),
        minor: Some(minor),
        is_warning: true,
        ..Finding::default()
    };
    let readiness = UpgradeReadiness {
        minors: [33, 35, 36].into(),
        findings: vec![warning("passed", 35), warning("later", 36)],
        skips_unsupported: false,
    };
    let findings = Findings {
        cloud: Some(Ok(readiness)),
        ..clean()
    };
    assert_eq!(
        ids(&findings, (33, 35)),
        ["a-not-offered-1-34", "a-finding-passed"]
    );
}

#[test]
fn a_finding_blocks_only_if_its_version_is_on_the_way() {
    let finding = |minor| Finding {
        name: "addon".into(),
        minor: Some(minor),
        ..Finding::default()
    };
    let readiness = UpgradeReadiness {
        minors: (33..=36).collect(),
        findings: (33..=36).map(finding).collect(),
        skips_unsupported: false,
    };
    let findings = Findings {
        cloud: Some(Ok(readiness)),
        ..clean()
    };
    assert_eq!(
        ids(&findings, (33, 35)),
        ["a-finding-addon-1-34", "a-finding-addon"]
    );
}

#[test]
fn each_cause_of_a_loss_has_a_block_of_its_own() {
    let losses = [("a", "a quota"), ("b", "its policy"), ("c", "a quota")];
    let findings = Findings {
        losses: Ok(losses.map(|(name, why)| (name.into(), why.into())).into()),
        ..clean()
    };
    let blocks = findings.blocks("m", (33, 34), None);
    assert_eq!(
        blocks.iter().map(|one| &one.message).collect::<Vec<_>>(),
        [
            "Without the cluster, a, c would lose replicas: a quota",
            "Without the cluster, b would lose replicas: its policy"
        ]
    );
}
