//! Which realservers exist, and which of them serve.

pub mod checks;
pub mod discovery;
pub mod health;
pub mod overrides;
mod service_state;

pub use service_state::ServiceState;
