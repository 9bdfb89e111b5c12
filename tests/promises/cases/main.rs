//! Tests of decisions that wait for a timer, or that show that something does not happen. They run the real control plane and agents
//! in one process and in paused time, against the model of a member. What depends on Kubernetes' own behaviour is an end-to-end test.

mod accidents;
mod defaults;
mod fleet;
mod followers;
mod moves;
mod order;
mod policies;
mod preemption;
mod records;
mod rollouts;
mod stuck;
mod traffic;
