//! The main loop of a batch.

use super::{
    Direction, Placed, Request, WorkLimitExceeded,
    buckets::Buckets,
    classes::Classes,
    dimension::{Dimension, Role},
    layout::build_layout,
    order::Chooser,
    rounds::Rounds,
};

/// The work limit of a batch, in classes and buckets visited or moved.
const MAX_WORK: u64 = 1 << 30;

/// The largest replica count accepted. It exceeds any real workload and keeps sums over all nodes from overflowing.
const MAX_REPLICAS: u64 = 1 << 36;

pub(super) struct Batch {
    pub dims: Vec<Dimension>,
    pub classes: Classes,
    pub buckets: Buckets,
    /// The number of replicas that can still be added to, or removed from, each node.
    pub free_capacity: Vec<u64>,
    by_distinct: Vec<usize>,
}

/// Adds or removes `request.replicas` replicas.
pub(super) fn run(
    request: Request<'_>,
    kept: &[u64],
    direction: Direction,
) -> Result<Placed, WorkLimitExceeded> {
    let node_count = request.order.len();
    let mut placed = Placed {
        replicas: vec![0; node_count],
        unplaced: 0,
    };
    if request.replicas > MAX_REPLICAS || kept.iter().any(|&kept| kept > MAX_REPLICAS) {
        return Err(WorkLimitExceeded {
            done: 0,
            replicas: request.replicas,
        });
    }
    if request.replicas == 0 || node_count == 0 {
        placed.unplaced = request.replicas;
        return Ok(placed);
    }
    let order: Vec<u32> = match direction {
        Direction::Add => request.order.to_vec(),
        Direction::Remove => request.order.iter().rev().copied().collect(),
    };
    let mut batch = Batch::new(request, &order, kept, direction);
    let mut chooser = Chooser::new(direction, &batch.dims);
    let mut rounds = Rounds::new(&batch.dims, batch.classes.len());
    let mut left = request.replicas;
    while left > 0 {
        if batch.buckets.work > MAX_WORK {
            return Err(WorkLimitExceeded {
                done: request.replicas - left,
                replicas: request.replicas,
            });
        }
        let choice = chooser.choose(&batch.dims, &batch.classes, &mut batch.buckets);
        let Some(choice) = choice else {
            placed.unplaced = left;
            break;
        };
        let Some(rank) = batch.classes.next(choice.class) else {
            placed.unplaced = left;
            break;
        };
        let node = order[rank as usize] as usize;
        let replicas = choice.replicas.min(left).min(batch.free_capacity[node]);
        let filled = batch.apply_replicas(choice.class, node, replicas, direction);
        placed.replicas[node] += replicas;
        left -= replicas;
        rounds.record(
            node,
            replicas,
            choice.by_differences,
            filled,
            &mut batch.dims,
        );
        left = rounds.skip(&mut batch, &mut placed.replicas, left, direction);
    }
    debug_assert_eq!(
        placed
            .replicas
            .iter()
            .fold(placed.unplaced, |sum, replicas| sum + replicas),
        request.replicas
    );
    debug_assert!(
        placed
            .replicas
            .iter()
            .zip(request.capacity)
            .all(|(a, b)| a <= b)
    );
    Ok(placed)
}

impl Batch {
    fn new(request: Request<'_>, order: &[u32], kept: &[u64], direction: Direction) -> Self {
        let layout = build_layout(request.axes, order.len(), kept, direction);
        let free_capacity = request.capacity.to_vec();
        let classes = Classes::new(&layout, order, &free_capacity);
        let mut dims = layout.dims;
        let count = u32::try_from(classes.len()).unwrap_or(u32::MAX);
        for (dim, dimension) in dims.iter_mut().enumerate() {
            let readers = (0..count).map(|class| classes.position(class, dim));
            dimension.start(readers.filter(|at| at.reads).map(|at| at.domain));
        }
        let by_distinct: Vec<usize> = (0..dims.len())
            .filter(|&dim| {
                let soft = matches!(
                    dims[dim].role,
                    Role::Soft {
                        per_node: false,
                        ..
                    }
                );
                soft && direction == Direction::Add
            })
            .collect();
        let buckets = Buckets::new(&dims, &classes, &by_distinct);
        Self {
            dims,
            classes,
            buckets,
            free_capacity,
            by_distinct,
        }
    }

    /// Applies replicas to `node`, the next node of `class`. Returns whether that used up the node's capacity.
    fn apply_replicas(
        &mut self,
        class: u32,
        node: usize,
        replicas: u64,
        direction: Direction,
    ) -> bool {
        let count = i64::try_from(replicas).unwrap_or(i64::MAX);
        for (dimension, position) in self.dims.iter_mut().zip(self.classes.positions(class)) {
            if position.adds {
                dimension.count(position.domain, count, direction);
            }
        }
        let free_capacity = &mut self.free_capacity[node];
        if *free_capacity != u64::MAX {
            *free_capacity -= replicas;
        }
        let filled = *free_capacity == 0;
        self.buckets
            .update(class, filled, &self.dims, &mut self.classes);
        if filled && self.classes.next(class).is_none() {
            for (dimension, position) in self.dims.iter_mut().zip(self.classes.positions(class)) {
                if position.reads {
                    dimension.remove_reader(position.domain);
                }
            }
        }
        filled
    }

    /// Rebuilds the buckets after many counts were changed at once.
    pub(crate) fn rebuild(&mut self) {
        let work = self.buckets.work + self.classes.len() as u64;
        self.buckets = Buckets::new(&self.dims, &self.classes, &self.by_distinct);
        self.buckets.work = work;
    }
}
