//! `topology.evenkeel.io/v1alpha1` ClusterTopology.

use std::sync::Arc;

use evenkeel_api::kind::{Cell, Column, Kind, KindScope};
use evenkeel_shared::{
    capacity,
    topology::{self, ClusterTopology, ClusterTopologySpec},
};
use jiff::Timestamp;
use serde_json::Value;

use super::typed::Typed;
use crate::{
    column::{CREATED, custom},
    json::{items, text},
    print,
};

/// The agent writes the whole object, so it has no status subresource.
const TOPOLOGY: Typed<ClusterTopologySpec> = Typed {
    default: |_| {},
    validate: |spec, _| {
        let mut errors = topology::validate(spec);
        errors.extend(spec.capacity.iter().flat_map(capacity::validate));
        errors
    },
    warn: None,
    status: None,
};

pub(super) fn kind() -> Kind {
    Kind {
        scope: KindScope::Cluster,
        columns: columns(),
        strategy: Arc::new(TOPOLOGY),
        ..Kind::new(
            "topology.evenkeel.io",
            "v1alpha1",
            ClusterTopology::KIND,
            "clustertopologies",
            "clustertopology",
        )
    }
}

fn columns() -> Vec<Column> {
    let column = |name, kind, description, print: fn(&Value, Timestamp) -> Value| {
        custom(name, kind, 0, description, Cell::Computed(print))
    };
    vec![
        column(
            "Cells",
            "integer",
            "The number of cells: groups of nodes that are equivalent for placement.",
            |object, _| items(object, "/spec/cells").len().into(),
        ),
        column("Nodes", "integer", "Nodes in all cells.", |object, _| {
            sum(object, "nodes").into()
        }),
        column("Ready", "integer", "Nodes that are Ready.", |object, _| {
            sum(object, "ready").into()
        }),
        column(
            "Zones",
            "string",
            "The zones of the cluster's nodes.",
            |object, _| {
                let cells = items(object, "/spec/cells").iter();
                let mut zones: Vec<&str> = cells
                    .map(|cell| text(cell, "/labels/topology.kubernetes.io~1zone"))
                    .filter(|zone| !zone.is_empty())
                    .collect();
                zones.sort_unstable();
                zones.dedup();
                print::or(&zones.join(","), print::NONE).into()
            },
        ),
        custom("Age", "date", 0, CREATED, Cell::Age),
    ]
}

fn sum(object: &Value, field: &str) -> i64 {
    let cells = items(object, "/spec/cells").iter();
    cells.filter_map(|cell| cell[field].as_i64()).sum()
}
