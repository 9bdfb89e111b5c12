//! Equivalence classes of nodes with free capacity that no constraint distinguishes.

use std::collections::HashMap;

use super::{
    dimension::{NO_INDEX, Position},
    layout::BatchLayout,
};

/// The classes of a batch, as flat tables indexed by class. A node is stored as its *rank* in the tie-break order.
#[derive(Debug, Default)]
pub(super) struct Classes {
    dims: usize,
    /// The position of each class in each dimension.
    positions: Vec<Position>,
    /// Whether the nodes of each class are scored.
    pub scored: Vec<bool>,
    /// The node ranks of all classes, class by class, each class in ascending order.
    members: Vec<u32>,
    /// For each class, the offset of its next member in `members`. `end` is the offset after its last member.
    next: Vec<u32>,
    end: Vec<u32>,
}

/// Encodes a position. Nodes are in the same class if their keys are equal in every dimension.
fn key(position: Position) -> u64 {
    u64::from(position.domain) << 2 | u64::from(position.reads) << 1 | u64::from(position.adds)
}

impl Classes {
    /// Partitions the nodes with free capacity into classes. `order` is the tie-break order.
    pub(super) fn new(layout: &BatchLayout, order: &[u32], free_capacity: &[u64]) -> Self {
        let dims = layout.dims.len();
        let ranks: Vec<u32> = (0..order.len())
            .filter(|&rank| {
                let node = order[rank] as usize;
                free_capacity[node] > 0 && layout.candidate[node]
            })
            .map(|rank| u32::try_from(rank).unwrap_or(NO_INDEX))
            .collect();
        let hard = layout
            .dims
            .iter()
            .take_while(|dim| dim.ceiling().is_some())
            .count();
        // Soft dimensions do not apply to a node that is not scored.
        let position = |dim: usize, node: usize| {
            if dim >= hard && !layout.scored[node] {
                Position {
                    domain: NO_INDEX,
                    reads: false,
                    adds: false,
                }
            } else {
                layout.positions[dim][node]
            }
        };
        let mut class_of = vec![0_u32; ranks.len()];
        let mut count = refine(&mut class_of, 1, 2, |at| {
            u64::from(layout.scored[order[ranks[at] as usize] as usize])
        });
        for (dim, dimension) in layout.dims.iter().enumerate().take(dims) {
            let kinds = (dimension.domains() as u64) << 2;
            count = refine(&mut class_of, count, kinds, |at| {
                key(position(dim, order[ranks[at] as usize] as usize))
            });
        }
        let mut classes = Self {
            dims,
            positions: Vec::with_capacity(count * dims),
            scored: Vec::with_capacity(count),
            members: vec![0; ranks.len()],
            next: vec![0; count],
            end: vec![0; count],
        };
        for &class in &class_of {
            classes.end[class as usize] += 1;
        }
        let mut start = 0;
        for class in 0..count {
            classes.next[class] = start;
            start += classes.end[class];
            classes.end[class] = classes.next[class];
        }
        for (at, &class) in class_of.iter().enumerate() {
            let node = order[ranks[at] as usize] as usize;
            let end = &mut classes.end[class as usize];
            if *end == classes.next[class as usize] && class as usize == classes.scored.len() {
                classes
                    .positions
                    .extend((0..dims).map(|dim| position(dim, node)));
                classes.scored.push(layout.scored[node]);
            }
            classes.members[*end as usize] = ranks[at];
            *end += 1;
        }
        classes
    }

    pub(super) fn len(&self) -> usize {
        self.next.len()
    }

    /// Returns the position of a class in one dimension.
    pub(super) fn position(&self, class: u32, dim: usize) -> Position {
        self.positions[class as usize * self.dims + dim]
    }

    /// Returns the positions of a class in all dimensions.
    pub(crate) fn positions(&self, class: u32) -> &[Position] {
        &self.positions[class as usize * self.dims..][..self.dims]
    }

    /// Returns the rank of the first node of a class that has free capacity.
    pub(super) fn next(&self, class: u32) -> Option<u32> {
        let class = class as usize;
        (self.next[class] < self.end[class]).then(|| self.members[self.next[class] as usize])
    }

    /// Returns how many nodes of a class have free capacity.
    pub(super) fn left(&self, class: u32) -> usize {
        let class = class as usize;
        (self.end[class] - self.next[class]) as usize
    }

    /// Moves on to the next node of a class, because the current one is full.
    pub(super) fn advance(&mut self, class: u32) {
        self.next[class as usize] += 1;
    }
}

/// Splits the classes by one more property with about `kinds` values. Classes stay numbered in order of first occurrence.
fn refine(class_of: &mut [u32], count: usize, kinds: u64, kind: impl Fn(usize) -> u64) -> usize {
    let mut classes = 0;
    let mut fresh = || {
        classes += 1;
        classes - 1
    };
    let table = usize::try_from(kinds)
        .ok()
        .and_then(|kinds| count.checked_mul(kinds))
        .filter(|&size| size <= 16 * class_of.len() + 1024);
    if let Some(size) = table {
        // The last `count` entries are for nodes that are in no domain.
        let mut known = vec![NO_INDEX; size + count];
        for (at, of) in class_of.iter_mut().enumerate() {
            let class = *of as usize;
            let kind = kind(at);
            let entry = if kind < kinds {
                // The conversions cannot fail: `kind` is less than `kinds`, which fits in a usize.
                class * usize::try_from(kinds).unwrap_or(0) + usize::try_from(kind).unwrap_or(0)
            } else {
                size + class
            };
            if known[entry] == NO_INDEX {
                known[entry] = fresh();
            }
            *of = known[entry];
        }
    } else {
        let mut known = HashMap::new();
        for (at, of) in class_of.iter_mut().enumerate() {
            let key = (*of, kind(at));
            *of = *known.entry(key).or_insert_with(&mut fresh);
        }
    }
    classes as usize
}
