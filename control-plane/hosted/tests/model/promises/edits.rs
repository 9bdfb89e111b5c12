//! The leaves that a schedule edits, and the promise that no edit is lost.

use std::collections::BTreeMap;

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Leaf {
    Scalar,
    Key(&'static str),
    /// Whether a pool exists. Its value is the pool's first size.
    Pool(String),
    Size(String),
}

/// Returns the names of a provider's scalar, its map, and the size of its pools.
const fn fields(provider: Provider) -> [&'static str; 3] {
    match provider {
        Provider::Gke => ["maintenanceWindow", "labels", "initialNodeCount"],
        _ => ["supportType", "tags", "desiredSize"],
    }
}

pub fn pool_names(provider: Provider, config: &Value) -> Vec<String> {
    let pools = config[provider.pools_field()].as_array().into_iter();
    (pools.flatten())
        .map(|pool| {
            pool[provider.pool_name_field()]
                .as_str()
                .unwrap()
                .to_owned()
        })
        .collect()
}

/// Returns all leaves of a config.
pub fn leaves(provider: Provider, config: &Value) -> Vec<Leaf> {
    let pools = pool_names(provider, config).into_iter();
    pools
        .flat_map(|name| [Leaf::Pool(name.clone()), Leaf::Size(name)])
        .chain([Leaf::Scalar, Leaf::Key("a"), Leaf::Key("b")])
        .collect()
}

impl Leaf {
    pub fn path(&self, provider: Provider) -> String {
        let ([scalar, map, size], pools) = (fields(provider), provider.pools_field());
        match self {
            Self::Scalar => scalar.to_owned(),
            Self::Key(key) => format!("{map}[{key}]"),
            Self::Pool(name) => format!("{pools}[{name}]"),
            Self::Size(name) => format!("{pools}[{name}].{size}"),
        }
    }

    pub fn get(&self, provider: Provider, config: &Value) -> Option<i64> {
        let [scalar, map, size] = fields(provider);
        let pool = |name: &str| {
            let mut pools = config[provider.pools_field()].as_array()?.iter();
            pools.find(|pool| pool[provider.pool_name_field()] == name)
        };
        match self {
            Self::Scalar => config[scalar].as_str()?.parse().ok(),
            Self::Key(key) => config[map][key].as_str()?.parse().ok(),
            Self::Pool(name) => pool(name).map(|_| 50),
            Self::Size(name) => pool(name)?[size].as_i64(),
        }
    }

    pub fn set(&self, provider: Provider, config: &mut Value, value: Option<i64>) {
        let ([scalar, map, size], key) = (fields(provider), provider.pool_name_field());
        let pools = config[provider.pools_field()].as_array_mut().unwrap();
        match (self, value) {
            (Self::Pool(name), Some(nodes)) => pools.push(json!({key: name, size: nodes})),
            (Self::Pool(name), None) => pools.retain(|pool| pool[key] != **name),
            (Self::Size(name), _) => {
                pools.iter_mut().find(|pool| pool[key] == **name).unwrap()[size] = value.into();
            }
            (Self::Scalar, _) => config[scalar] = value.map(|value| value.to_string()).into(),
            (Self::Key(name), Some(value)) => config[map][name] = value.to_string().into(),
            (Self::Key(name), None) => drop(config[map].as_object_mut().unwrap().remove(*name)),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Edit {
    pub is_in_spec: bool,
    pub value: Option<i64>,
    /// Whether the leaf has never had this value. Any other edit may only take back an earlier one that nobody has seen.
    pub is_novel: bool,
}

/// The edits of each leaf, in order.
#[derive(Default)]
pub struct Edits {
    pub all: BTreeMap<Leaf, Vec<Edit>>,
    /// The leaves that the console has edited since the cloud was last read, each with its value then and its number of edits.
    pub unread: BTreeMap<Leaf, (Option<i64>, usize)>,
    /// The failed pools that were deleted in the console.
    pub retried: Vec<Leaf>,
    /// Whether a restore has brought back edits that are not listed.
    pub is_incomplete: bool,
}

impl Edits {
    /// Records an edit of a leaf that had the value `before`. What the console adds and removes between two reads leaves no trace
    /// in the cloud, and so is no edit.
    pub fn record(&mut self, leaf: Leaf, before: Option<i64>, edit: Edit) {
        let edits = self.all.entry(leaf.clone()).or_default();
        edits.push(edit);
        if edit.is_in_spec {
            self.unread.remove(&leaf);
            return;
        }
        let (read, count) = *self.unread.entry(leaf).or_insert((before, edits.len() - 1));
        if read.is_none() && edit.value.is_none() {
            edits.truncate(count);
        }
    }

    /// Describes an edit that a settled cluster has neither carried out nor listed as a conflict or as held.
    pub fn lost(&self, provider: Provider, object: &Value, upstream: &Value) -> Option<String> {
        let config = &object["spec"][provider.config_field()];
        let is_shown = |leaf: &Leaf| {
            let lists = ["conflicts", "heldOperations"].map(|list| &object["status"][list]);
            let mut shown = lists.into_iter().filter_map(Value::as_array).flatten();
            shown.any(|one| (leaf.path(provider)).starts_with(one["path"].as_str().unwrap()))
        };
        self.all.iter().find_map(|(leaf, edits)| {
            let last = edits.last()?;
            let (here, there) = (leaf.get(provider, config), leaf.get(provider, upstream));
            // A pool that was removed or created again has taken its size with it.
            let is_obsolete = matches!(leaf, Leaf::Size(name) if self.is_incomplete || self.retried.contains(&Leaf::Pool(name.clone()))
                || self.all.get(&Leaf::Pool(name.clone())).is_some_and(|edits| edits.iter().any(|edit| edit.value.is_none())));
            let other = edits.iter().rfind(|edit| edit.is_in_spec != last.is_in_spec);
            let is_taken_back = !last.is_novel
                && (self.is_incomplete || other.is_some_and(|other| other.value == here));
            let is_kept = here == there && (here == last.value || is_taken_back || is_obsolete);
            (!is_kept && !is_shown(leaf)).then(|| {
                format!("{leaf:?} is {here:?} in the spec and {there:?} in the cloud, after {edits:?}")
            })
        })
    }
}
