//! Karmada's `spreadConstraints`: limits on how many clusters, and how many groups of clusters (regions, zones, providers or
//! values of a label), a workload is scheduled to.
//!
//! Groups and clusters are ranked and selected as in Karmada. Where Karmada accepts a constraint but then ignores it or never
//! finds a cluster, this module enforces the constraint: an unset `maxGroups` means no limit, static weights do not disable
//! constraints, a limit on clusters also limits the number of groups, and grouping by zone, provider or label works like
//! grouping by region.
//!
//! - [`order`]: candidates and their order of preference
//! - [`clusters`]: selection of clusters
//! - [`choose`]: selection of groups
//! - [`extend`](mod@extend): extension of an existing selection
//! - `missing`: the groups that some of the selected clusters lack
//! - [`select`](mod@select): selection under all constraints of a placement

pub mod choose;
pub mod clusters;
pub mod extend;
pub(crate) mod missing;
pub mod order;
pub mod select;
