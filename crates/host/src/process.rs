//! Reads and changes the limits of this process (open files, core dumps), and reads its name and the free disk space.

use std::io;
use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Returns the number of files and sockets that this process may have open.
pub fn open_files_max() -> usize {
    getrlimit(Resource::Nofile).current.and_then(|max| usize::try_from(max).ok()).unwrap_or(usize::MAX)
}

/// Returns the number of bytes that this process can still write to the file system of `path`.
pub fn disk_free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Raises the soft limit of open files to the hard one. Many systems start a process with only 1,024.
pub fn raise_open_files_max() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raise_to = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    match raise_to(maximum) {
        // macOS can report an unlimited hard limit, and yet refuse more than `OPEN_MAX`.
        Err(_) if maximum.is_none() && open_files_max() < 10_240 => Ok(raise_to(Some(10_240))?),
        result => Ok(result?),
    }
}

/// Keeps the memory of this process, and so its keys, out of core dumps. Debuggers and profilers can still attach.
pub fn disable_core_dumps() -> io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    // The size limit above isn't enough: Linux ignores it if `core_pattern` pipes dumps to a program, and `gcore`
    // ignores it too. Both respect `coredump_filter`, where 0 excludes all kinds of memory from a dump.
    #[cfg(target_os = "linux")]
    std::fs::write("/proc/self/coredump_filter", "0")?;
    Ok(())
}

/// Returns the host name and process ID, so that people can find this process.
pub fn process_name() -> String {
    format!("{}/{}", rustix::system::uname().nodename().to_string_lossy(), std::process::id())
}
