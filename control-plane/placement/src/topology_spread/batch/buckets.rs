//! An index of node classes by their current domain counts, so that a decision compares buckets instead of nodes.
//!
//! A dimension with many classes per domain (zones) is *coarse*: classes are grouped by domain, and placing a replica changes
//! one count of the group. A dimension with few classes per domain (clusters) is *fine*: within a group, classes are bucketed
//! by their counts, and placing a replica moves the few classes of one domain to another bucket. All classes in a bucket have
//! the same filter result and a bit-identical score.

use std::{
    cmp::Reverse,
    collections::{BinaryHeap, HashMap},
};

use super::{
    classes::Classes,
    dimension::{Dimension, NO_INDEX},
    distinct::DistinctDomains,
};

/// The level of a class that does not depend on the dimension's counts.
pub(super) const NO_LEVEL: i64 = i64::MIN;

/// Classes with the same domains in all coarse dimensions.
#[derive(Debug)]
pub(super) struct Group {
    /// Any class of the group, used to look up the group's domains.
    pub representative: u32,
    /// The group's non-empty buckets.
    pub buckets: Vec<u32>,
    index_by_key: HashMap<Box<[i64]>, u32>,
    /// The number of scored classes that pass the fine hard dimensions.
    pub passing: usize,
}

/// Classes of a group with the same levels in all fine dimensions.
#[derive(Debug)]
pub(super) struct Bucket {
    group: u32,
    /// Whether the classes are scored (0 or 1), followed by their level in each fine dimension.
    pub(super) key: Box<[i64]>,
    /// A min-heap of (rank of the next node, class) pairs. Entries of classes that left the bucket are removed lazily.
    pub(super) ranks: BinaryHeap<Reverse<u64>>,
    pub classes: usize,
    /// The number of nodes with free capacity.
    pub nodes: usize,
    /// Whether the bucket passes the fine hard dimensions.
    pub passes: bool,
}

impl Bucket {
    pub(crate) fn is_scored(&self) -> bool {
        self.key[0] != 0
    }

    /// Returns the level in a fine dimension, given its index among the fine dimensions.
    pub(super) fn level(&self, fine: usize) -> i64 {
        self.key[fine + 1]
    }
}

/// All groups and buckets.
#[derive(Debug)]
pub(super) struct Buckets {
    /// For each dimension, its index among the fine dimensions, or `None` if it is coarse.
    pub fine: Vec<Option<usize>>,
    pub(super) fine_dims: Vec<usize>,
    pub groups: Vec<Group>,
    pub(super) slab: Vec<Bucket>,
    free: Vec<u32>,
    /// The bucket of each class, or [`NO_INDEX`] if the class has no free capacity.
    pub(super) bucket_of: Vec<u32>,
    pub(super) group_of: Vec<u32>,
    /// For each fine dimension, the start offset of each domain and the classes sorted by domain.
    pub(super) classes_by_domain: Vec<(Vec<u32>, Vec<u32>)>,
    /// The ceilings of the fine dimensions that [`Bucket::passes`] was computed from.
    pub(super) ceilings: Vec<Option<i64>>,
    pub distinct: DistinctDomains,
    pub(super) scratch: Vec<i64>,
    pub(super) moving: Vec<u32>,
    /// The number of classes and buckets visited or moved, for the work limit.
    pub work: u64,
}

impl Buckets {
    /// Builds the index. `by_distinct` lists the dimensions whose weight depends on the number of feasible domains.
    pub(super) fn new(dims: &[Dimension], classes: &Classes, by_distinct: &[usize]) -> Self {
        let count = u32::try_from(classes.len()).unwrap_or(NO_INDEX);
        let mut buckets = Self {
            fine: Vec::new(),
            fine_dims: Vec::new(),
            groups: Vec::new(),
            slab: Vec::new(),
            free: Vec::new(),
            bucket_of: vec![NO_INDEX; classes.len()],
            group_of: vec![0; classes.len()],
            classes_by_domain: Vec::new(),
            ceilings: Vec::new(),
            distinct: DistinctDomains::default(),
            scratch: Vec::new(),
            moving: Vec::new(),
            work: 0,
        };
        for (dim, dimension) in dims.iter().enumerate() {
            let (starts, list) = classes_by_domain(dimension.domains(), classes, dim);
            let largest_domain = starts.windows(2).map(|at| at[1] - at[0]).max().unwrap_or(0);
            // Per replica, a coarse dimension costs one visit per domain, and a fine one costs one move per class of a domain.
            if largest_domain as usize > dimension.domains() {
                buckets.fine.push(None);
            } else {
                buckets.fine.push(Some(buckets.classes_by_domain.len()));
                buckets.fine_dims.push(dim);
                buckets.classes_by_domain.push((starts, list));
            }
        }
        buckets.group(dims, classes, count);
        let tracked = by_distinct
            .iter()
            .filter_map(|&dim| buckets.fine[dim].map(|fine| (dim, fine, dims[dim].domains())));
        buckets.distinct = DistinctDomains::new(tracked.collect(), buckets.groups.len());
        buckets.ceilings = buckets.fine_ceilings(dims);
        for class in 0..count {
            buckets.insert_class(class, dims, classes);
        }
        buckets.recount(classes);
        buckets
    }

    fn group(&mut self, dims: &[Dimension], classes: &Classes, count: u32) {
        let coarse: Vec<usize> = (0..dims.len())
            .filter(|&dim| self.fine[dim].is_none())
            .collect();
        let mut index_by_key: HashMap<Box<[(u32, bool)]>, u32> = HashMap::new();
        let mut key = Vec::new();
        for class in 0..count {
            key.clear();
            key.extend(coarse.iter().map(|&dim| {
                let position = classes.position(class, dim);
                (position.domain, position.reads)
            }));
            let group = if let Some(&group) = index_by_key.get(key.as_slice()) {
                group
            } else {
                let group = u32::try_from(self.groups.len()).unwrap_or(NO_INDEX);
                index_by_key.insert(key.as_slice().into(), group);
                self.groups.push(Group {
                    representative: class,
                    buckets: Vec::new(),
                    index_by_key: HashMap::new(),
                    passing: 0,
                });
                group
            };
            self.group_of[class as usize] = group;
        }
    }

    pub(super) fn bucket(&self, bucket: u32) -> &Bucket {
        &self.slab[bucket as usize]
    }

    /// Returns the lowest node rank in a bucket, and the class of that node.
    pub(super) fn first(&mut self, bucket: u32, classes: &Classes) -> Option<(u32, u32)> {
        let of = &self.bucket_of;
        let ranks = &mut self.slab[bucket as usize].ranks;
        while let Some(&Reverse(entry)) = ranks.peek() {
            let (rank, class) = split(entry);
            if of[class as usize] == bucket && classes.next(class) == Some(rank) {
                return Some((rank, class));
            }
            ranks.pop();
        }
        None
    }

    pub(super) fn fine_ceilings(&self, dims: &[Dimension]) -> Vec<Option<i64>> {
        self.fine_dims
            .iter()
            .map(|&dim| dims[dim].ceiling())
            .collect()
    }

    pub(super) fn passes(ceilings: &[Option<i64>], key: &[i64]) -> bool {
        ceilings
            .iter()
            .zip(&key[1..])
            .all(|(ceiling, level)| ceiling.is_none_or(|ceiling| *level <= ceiling))
    }

    pub(super) fn set_key(&mut self, class: u32, dims: &[Dimension], classes: &Classes) {
        self.scratch.clear();
        self.scratch.push(i64::from(classes.scored[class as usize]));
        for &dim in &self.fine_dims {
            let position = classes.position(class, dim);
            self.scratch.push(if position.reads {
                dims[dim].level(position.domain)
            } else {
                NO_LEVEL
            });
        }
    }

    /// Inserts a class into the bucket for its levels, if it has free capacity.
    pub(super) fn insert_class(&mut self, class: u32, dims: &[Dimension], classes: &Classes) {
        let Some(rank) = classes.next(class) else {
            return;
        };
        self.set_key(class, dims, classes);
        let group = self.group_of[class as usize];
        let bucket = match self.groups[group as usize]
            .index_by_key
            .get(self.scratch.as_slice())
        {
            Some(&bucket) => bucket,
            None => self.create_bucket(group),
        };
        self.bucket_of[class as usize] = bucket;
        let entry = &mut self.slab[bucket as usize];
        entry.ranks.push(Reverse(join(rank, class)));
        entry.classes += 1;
        entry.nodes += classes.left(class);
        if entry.passes && entry.is_scored() {
            self.groups[group as usize].passing += 1;
        }
    }

    fn create_bucket(&mut self, group: u32) -> u32 {
        let key: Box<[i64]> = self.scratch.as_slice().into();
        let fresh = Bucket {
            group,
            passes: Self::passes(&self.ceilings, &key),
            key: key.clone(),
            ranks: BinaryHeap::new(),
            classes: 0,
            nodes: 0,
        };
        let bucket = if let Some(bucket) = self.free.pop() {
            self.slab[bucket as usize] = fresh;
            bucket
        } else {
            self.slab.push(fresh);
            u32::try_from(self.slab.len() - 1).unwrap_or(NO_INDEX)
        };
        let group = &mut self.groups[group as usize];
        group.index_by_key.insert(key, bucket);
        group.buckets.push(bucket);
        bucket
    }

    /// Removes a class from its bucket. `nodes` is its number of nodes with free capacity when it was inserted.
    pub(super) fn remove_class(&mut self, class: u32, nodes: usize) {
        let bucket = std::mem::replace(&mut self.bucket_of[class as usize], NO_INDEX);
        let entry = &mut self.slab[bucket as usize];
        entry.classes -= 1;
        entry.nodes -= nodes;
        let group = &mut self.groups[entry.group as usize];
        if entry.passes && entry.is_scored() {
            group.passing -= 1;
        }
        if entry.classes == 0 {
            entry.ranks = BinaryHeap::new();
            group.index_by_key.remove(&entry.key);
            if let Some(at) = group.buckets.iter().position(|&other| other == bucket) {
                group.buckets.swap_remove(at);
            }
            self.free.push(bucket);
        }
    }
}

/// Returns the start offset of each domain, and the classes sorted by domain.
fn classes_by_domain(domains: usize, classes: &Classes, dim: usize) -> (Vec<u32>, Vec<u32>) {
    let count = u32::try_from(classes.len()).unwrap_or(NO_INDEX);
    let domain = |class: u32| {
        Some(classes.position(class, dim).domain as usize).filter(|&domain| domain < domains)
    };
    let mut starts = vec![0_u32; domains + 1];
    for at in (0..count).filter_map(domain) {
        starts[at + 1] += 1;
    }
    for at in 0..domains {
        starts[at + 1] += starts[at];
    }
    let mut list = vec![0; starts[domains] as usize];
    let mut next = starts.clone();
    for class in 0..count {
        if let Some(at) = domain(class) {
            list[next[at] as usize] = class;
            next[at] += 1;
        }
    }
    (starts, list)
}

pub(super) fn of_domain((starts, list): &(Vec<u32>, Vec<u32>), domain: u32) -> &[u32] {
    let at = domain as usize;
    &list[starts[at] as usize..starts[at + 1] as usize]
}

fn join(rank: u32, class: u32) -> u64 {
    u64::from(rank) << 32 | u64::from(class)
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "extracts the two 32-bit halves"
)]
pub(super) fn split(entry: u64) -> (u32, u32) {
    ((entry >> 32) as u32, entry as u32)
}
