//! The limits of this process: open files and memory.

use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The memory that a connected cluster is allowed, including its objects.
const BYTES_PER_CONNECTION: u64 = 96 << 10;

/// Raises the limit on open files as far as it is allowed, as Go programs do. systemd sets 1,024.
pub fn raise_open_file_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // The kernel refuses more than this unless it is configured otherwise.
    let current = Some(maximum.unwrap_or(u64::MAX).min(1 << 20));
    if getrlimit(Resource::Nofile)
        .current
        .is_some_and(|it| Some(it) < current)
    {
        // `muster check` reports a limit that has stayed low.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
}

/// Returns the lowest memory limit of the process's cgroup and of those above it, in bytes.
pub fn memory_limit() -> Option<u64> {
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    memory_limit_in(Path::new("/sys/fs/cgroup"), &groups)
}

/// Returns how many connections of agents this process has the files and the memory for.
pub fn connection_capacity() -> u64 {
    let installed = || {
        let text = std::fs::read_to_string("/proc/meminfo").ok()?;
        let total = text.lines().find_map(|it| it.strip_prefix("MemTotal:"))?;
        Some(total.split_whitespace().next()?.parse::<u64>().ok()? << 10)
    };
    let memory = memory_limit().into_iter().chain(installed()).min();
    capacity_of(getrlimit(Resource::Nofile).current, memory)
}

/// A quarter of the files is left for the store and the other ports.
fn capacity_of(files: Option<u64>, memory: Option<u64>) -> u64 {
    let by_files = files.map(|files| files / 4 * 3);
    let by_memory = memory.map(|bytes| bytes / BYTES_PER_CONNECTION);
    let capacity = by_files.into_iter().chain(by_memory).min();
    capacity.unwrap_or(u64::MAX).clamp(16, 1 << 20)
}

fn memory_limit_in(root: &Path, groups: &str) -> Option<u64> {
    let files = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        match controllers {
            "" => Some((root.to_owned(), path, "memory.max")),
            "memory" => Some((root.join("memory"), path, "memory.limit_in_bytes")),
            _ => None,
        }
    });
    let limits = files.flat_map(|(root, path, name)| {
        Path::new(path).ancestors().filter_map(move |group| {
            let text = std::fs::read_to_string(root.join(group).join(name)).ok()?;
            text.trim().parse::<u64>().ok()
        })
    });
    // Version 1 writes a huge number for no limit.
    limits.filter(|bytes| *bytes < 1 << 60).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/memory.max", "512\n"),
            ("pod/hub/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/hub/memory.limit_in_bytes", "256\n"),
        ] {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/pod/hub\n", Some(512)),
            ("5:cpu:/pod\n4:memory:/hub\n", Some(256)),
            ("4:memory:/other\n0::/\n", None),
        ] {
            assert_eq!(memory_limit_in(root.path(), groups), limit, "{groups}");
        }
    }

    #[test]
    fn connections_follow_the_scarcer_of_files_and_memory() {
        for (files, memory, connections) in [
            (Some(20_000), Some(24 << 30), 15_000),
            (Some(1 << 20), Some(1 << 30), 10_922),
            (Some(1024), None, 768),
            (Some(8), None, 16),
            (None, None, 1 << 20),
        ] {
            assert_eq!(capacity_of(files, memory), connections);
        }
    }
}
