//! The limits of one call: instructions, CPU time and memory.
//!
//! The instruction limit grows with the arguments and gives the same result on every machine. The CPU limit is far above it, and
//! stops a script whose few instructions each handle megabytes.

use std::{cell::Cell, rc::Rc, time::Duration};

use evenkeel_shared::json::limits::{Extent, VALUE_WEIGHT};
use mlua::{HookTriggers, Lua, Table, VmState};
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;

const BASE_INSTRUCTIONS: u64 = 500_000;
/// The further instructions for each value in the arguments.
const INSTRUCTIONS_PER_VALUE: u64 = 200;
/// The CPU time that is allowed for each instruction of the limit. One takes about 5 ns.
const TIME_PER_INSTRUCTION: Duration =
    Duration::from_nanos(if cfg!(debug_assertions) { 1000 } else { 200 });
/// The memory that a script may use, in addition to twice that of its arguments.
const BASE_MEMORY_BYTES: usize = 8 << 20;
/// The number of instructions between two checks of the limits.
const CHECK_INTERVAL: u32 = 200;

/// What is left of the limits of one call.
pub(super) struct Budget {
    instructions: Cell<u64>,
    /// The instructions that have been charged since the CPU time was read.
    unchecked: Cell<u64>,
    /// The thread's CPU time at which the call is stopped.
    deadline: Cell<Duration>,
    exceeded: Cell<Option<&'static str>>,
}

fn thread_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

impl Budget {
    pub(crate) fn for_arguments(arguments: &[&Value]) -> Self {
        let extents = arguments.iter().map(|argument| Extent::of(argument));
        let values: usize = extents
            .map(|extent| (extent.weight() - extent.bytes) / VALUE_WEIGHT)
            .sum();
        Self {
            instructions: Cell::new(BASE_INSTRUCTIONS + INSTRUCTIONS_PER_VALUE * values as u64),
            unchecked: Cell::new(0),
            deadline: Cell::new(Duration::MAX),
            exceeded: Cell::new(None),
        }
    }

    /// Starts to enforce the limits on a state that holds its arguments.
    pub(super) fn enforce(self: &Rc<Self>, lua: &Lua) -> mlua::Result<()> {
        let instructions = u32::try_from(self.instructions.get()).unwrap_or(u32::MAX);
        self.deadline
            .set(thread_time() + TIME_PER_INSTRUCTION * instructions);
        lua.set_memory_limit(3 * lua.used_memory() + BASE_MEMORY_BYTES)?;
        let budget = Rc::clone(self);
        lua.set_hook(
            HookTriggers::new().every_nth_instruction(CHECK_INTERVAL),
            move |_, _| {
                budget
                    .charge(CHECK_INTERVAL.into())
                    .map(|()| VmState::Continue)
            },
        )
    }

    /// Charges the work of some instructions. Once a limit is exceeded, every charge fails.
    pub(crate) fn charge(&self, instructions: u64) -> mlua::Result<()> {
        match self.instructions.get().checked_sub(instructions) {
            Some(left) => self.instructions.set(left),
            None => self
                .exceeded
                .set(Some("the script ran too many instructions")),
        }
        self.unchecked
            .set(self.unchecked.get().saturating_add(instructions));
        if self.unchecked.get() >= CHECK_INTERVAL.into() {
            self.unchecked.set(0);
            if self.exceeded().is_none() && thread_time() > self.deadline.get() {
                self.exceeded.set(Some("the script used too much CPU time"));
            }
        }
        self.exceeded()
            .map_or(Ok(()), |limit| Err(mlua::Error::runtime(limit)))
    }

    /// Returns the message about the limit that was exceeded, if one was.
    pub(super) fn exceeded(&self) -> Option<&'static str> {
        self.exceeded.get()
    }
}

/// Gives the prelude the function `charge(instructions)`.
pub(super) fn register(lua: &Lua, host: &Table, budget: &Rc<Budget>) -> mlua::Result<()> {
    let budget = Rc::clone(budget);
    // Lua truncates a position to 32 bits, so a huge one can turn negative. It is charged by its magnitude.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    let charge = move |_: &Lua, amount: f64| {
        budget.charge(if amount.is_nan() {
            u64::MAX
        } else {
            amount.abs() as u64
        })
    };
    host.set("charge", lua.create_function(charge)?)
}
