//! The memory that this process may use, and what it uses. Every object is held in memory.

use std::{fs, path::Path, sync::LazyLock};

/// Returns the smallest of the limits of the process's cgroups, of its resource limits, and of the machine's memory, in bytes.
pub fn limit() -> usize {
    static LIMIT: LazyLock<usize> = LazyLock::new(|| limit_below(Path::new("/")));
    *LIMIT
}

/// Returns the resident bytes of this process that no file backs, and that the kernel thus cannot take back.
pub fn used() -> usize {
    number_after(Path::new("/proc/self/status"), "RssAnon:").map_or(0, |kilobytes| kilobytes << 10)
}

fn limit_below(root: &Path) -> usize {
    let mut limits = vec![
        number_after(&root.join("proc/meminfo"), "MemTotal:").map(|kilobytes| kilobytes << 10),
    ];
    for name in ["Max address space", "Max data size"] {
        // These count all that is mapped, of which stacks and the allocator's reserves take about half.
        limits.push(number_after(&root.join("proc/self/limits"), name).map(|bytes| bytes / 2));
    }
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    for line in memberships.lines() {
        let (mount, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            limits.push(number_after(&root.join(mount).join(group).join(file), ""));
        }
    }
    limits.into_iter().flatten().min().unwrap_or(usize::MAX)
}

/// Returns the number in the first line of a file that starts with `name`. There is none for a limit such as `max`.
fn number_after(file: &Path, name: &str) -> Option<usize> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text, expected) in [
            (
                "proc/meminfo",
                "MemTotal:   8192 kB\nMemFree: 1 kB\n",
                8 << 20,
            ),
            (
                "proc/self/cgroup",
                "4:memory:/old\n0::/system.slice/evenkeel.service\n",
                8 << 20,
            ),
            (
                "sys/fs/cgroup/system.slice/evenkeel.service/memory.max",
                "max\n",
                8 << 20,
            ),
            ("sys/fs/cgroup/system.slice/memory.max", "5000\n", 5000),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n", 4000),
            (
                "proc/self/limits",
                "Max data size  unlimited  unlimited\nMax address space  6000  9000\n",
                3000,
            ),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            assert_eq!(limit_below(root.path()), expected, "{file}");
        }
    }
}
