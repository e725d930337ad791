//! Measures processor time, memory, disk writes and fsyncs of all compared lock services in the same way.

mod flushes;
mod window;

pub(crate) use window::Window;
