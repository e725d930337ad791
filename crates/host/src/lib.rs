//! Access to the operating system: time, network, TLS, randomness and files.
//!
//! Other crates get a [`Clock`], a [`Net`] and an [`Entropy`] instead of using the system directly. So tests can
//! simulate a whole cluster. This crate has the real implementations, and `palisade-testkit` has the simulated ones.
//! `Host` bundles the three. The storage of a node gets a [`Disk`] in the same way.

mod clock;
mod connections;
mod cpu_starvation;
mod disk;
pub mod dns;
mod entropy;
mod file_lock;
pub mod input;
mod locked_file;
pub mod mismatch;
pub mod names;
mod net;
mod pause;
mod process;
pub mod tls;
mod transport;

pub use clock::{Clock, ManualClock, Moment, SharedClock, SystemClock};
pub use connections::ConnectionControl;
pub use cpu_starvation::CpuStarvation;
pub use disk::{Disk, DiskFile, DiskTime, SharedDisk, SystemDisk};
pub use entropy::{Entropy, SharedEntropy, SystemEntropy};
pub use locked_file::{LockedFile, boot_id, create_private};
pub use net::{BoxFuture, BoxedIo, Io, Listener, Net, SharedNet, TcpNet, host_of};
pub use pause::PauseMeter;
pub use process::{disable_core_dumps, disk_free_bytes, open_files_max, process_name, raise_open_files_max};
pub use transport::{
    Connection, Incoming, Remote, channel, channel_with_ping_timeout, server, server_for_clients,
};

/// Everything that a node or a client needs from the operating system.
#[derive(Clone)]
pub struct Host {
    pub clock: SharedClock,
    pub net: SharedNet,
    pub entropy: SharedEntropy,
}

impl Host {
    pub fn system() -> Self {
        Self {
            clock: std::sync::Arc::new(SystemClock),
            net: dns::Resolver::system(),
            entropy: std::sync::Arc::new(SystemEntropy),
        }
    }
}
