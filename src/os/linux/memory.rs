//! The memory that this process may use, and advice to the kernel about mappings.

use crate::os::mounts::{self, MountEntry};
use memmap2::{Advice, MmapMut, MmapRaw};
use std::path::{Path, PathBuf};

/// The bytes of the machine's memory, or the lowest limit of the process's cgroup and of those above it if that is less.
pub fn limit() -> u64 {
    let system = rustix::system::sysinfo();
    let machine = u128::from(system.totalram) * u128::from(system.mem_unit);
    u64::try_from(machine).unwrap_or(u64::MAX).min(of_cgroups(&read, of_group).unwrap_or(u64::MAX))
}

/// The bytes that the machine and each of these cgroups can still provide without swapping.
pub fn available() -> u64 {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| field(&text, "MemAvailable:"));
    machine.unwrap_or(0).saturating_mul(1024).min(of_cgroups(&read, available_in_group).unwrap_or(u64::MAX))
}

/// Gives the text of a file.
type ReadText<'r> = &'r dyn Fn(&Path) -> Option<String>;

fn read(path: &Path) -> Option<String> {
    std::fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// The number after the word `name` at the start of a line.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| if words.next()? == name { words.next()?.parse().ok() } else { None })
}

/// Keeps new threads from using up a small limit on address space or data (`ulimit -v` or `-d`). glibc gives each thread an
/// arena, which reserves 64 MiB of address space and never returns the data that it has once used. `MALLOC_ARENA_MAX`
/// overrides this.
pub fn bound_arenas() {
    #[cfg(target_env = "gnu")]
    {
        const SMALL_LIMIT: u64 = 4 << 30;
        const ARENAS: i32 = 2;
        use rustix::process::{Resource, getrlimit};
        let is_small = |resource| getrlimit(resource).current.is_some_and(|limit| limit < SMALL_LIMIT);
        if (is_small(Resource::As) || is_small(Resource::Data)) && std::env::var_os("MALLOC_ARENA_MAX").is_none() {
            // SAFETY: the call takes no pointer, and sets one number under the allocator's lock.
            unsafe { libc::mallopt(libc::M_ARENA_MAX, ARENAS) };
        }
    }
}

pub fn prefer_huge_pages(map: &MmapMut) {
    // If the kernel has no huge pages, small ones do as well.
    let _ = map.advise(Advice::HugePage);
}

/// As [`prefer_huge_pages`], for the part from `offset` on, if the mapping is that long.
pub fn prefer_huge_pages_from(map: &MmapRaw, offset: usize) {
    if let Some(rest) = map.len().checked_sub(offset) {
        let _ = map.advise_range(Advice::HugePage, offset, rest);
    }
}

pub fn exclude_from_core_dumps(map: &MmapMut) {
    // Only kernels that write no core dumps, such as gVisor, refuse the advice.
    let _ = map.advise(Advice::DontDump);
}

/// Has the kernel fill an anonymous mapping with zeros in each forked child. False if it cannot.
pub fn wipe_in_forked_children(map: &mut MmapMut) -> bool {
    // SAFETY: the range is the whole mapping, of which the kernel takes whole pages. In this process its contents stay.
    let mut accepts = |advice| unsafe { libc::madvise(map.as_mut_ptr().cast(), map.len(), advice) == 0 };
    // qemu-user reports success for any advice that it ignores, even an invalid one.
    !accepts(-1) && accepts(libc::MADV_WIPEONFORK)
}

/// The lowest figure of any group above the process, in the mounted hierarchies of cgroups of version 1 and 2.
fn of_cgroups(read: ReadText<'_>, figure: fn(ReadText<'_>, &Path) -> Option<u64>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let table = read(Path::new("/proc/self/mountinfo"))?;
    let directories =
        mounts::parse(table.as_bytes()).flat_map(|mount| directories(&mount, &groups).unwrap_or_default());
    directories.filter_map(|directory| figure(read, &directory)).min()
}

/// The directories of the process's group and of those above it, if the mount has groups with limits.
fn directories(mount: &MountEntry, groups: &str) -> Option<Vec<PathBuf>> {
    let has_memory = |list: &str| list.split(',').any(|name| name == "memory");
    let is_version_2 = match &*mount.kind {
        "cgroup2" => true,
        "cgroup" if has_memory(&mount.options) => false,
        _ => return None,
    };
    let own = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let is_it = if is_version_2 { controllers.is_empty() } else { has_memory(controllers) };
        is_it.then_some(path)
    })?;
    // A container may mount only its own part of the hierarchy.
    let below = Path::new(own).strip_prefix(&mount.root).ok().filter(|below| !below.starts_with(".."))?;
    Some(below.ancestors().map(|group| mount.at.join(group)).collect())
}

/// The limit of one group. Above `memory.high` the kernel all but stops a process whose memory it cannot reclaim.
fn of_group(read: ReadText<'_>, directory: &Path) -> Option<u64> {
    let own = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|name| read(&directory.join(name)));
    // Version 1 also tells the limit of groups that are out of sight.
    let statistics = read(&directory.join("memory.stat")).unwrap_or_default();
    let limits = own.iter().flatten().filter_map(|text| text.trim().parse().ok());
    limits.chain(field(&statistics, "hierarchical_memory_limit")).min()
}

/// A group's limit, less the memory that it uses other than for cached files.
fn available_in_group(read: ReadText<'_>, directory: &Path) -> Option<u64> {
    let limit = of_group(read, directory)?;
    let text = |name| read(&directory.join(name));
    let used = text("memory.current").or_else(|| text("memory.usage_in_bytes"));
    let used: u64 = used.and_then(|text| text.trim().parse().ok()).unwrap_or(u64::MAX);
    let statistics = text("memory.stat").unwrap_or_default();
    // In version 1, only the totals include the groups below.
    let cached = |name| field(&statistics, &format!("total_{name}")).or(field(&statistics, name)).unwrap_or(0);
    Some(limit.saturating_sub(used.saturating_sub(cached("active_file") + cached("inactive_file"))))
}

/// The size of this thread's stack, if the system tells it.
pub fn stack_size() -> Option<usize> {
    let (mut attributes, mut size) = (std::mem::MaybeUninit::uninit(), 0);
    // SAFETY: the attributes are used only after the first call has initialized them, and are destroyed once.
    unsafe {
        (libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) == 0).then(|| {
            libc::pthread_attr_getstacksize(attributes.as_ptr(), &raw mut size);
            libc::pthread_attr_destroy(attributes.as_mut_ptr());
            size
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str =
        "40 36 0:36 / /cg/memory rw - cgroup cgroup rw,memory\n37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu";
    const V2: &str =
        "27 1 8:1 / / rw - ext4 /dev/sda1 rw\n46 36 0:42 / /cg rw shared:9 - cgroup2 cgroup2 rw,nsdelegate";
    const PART: &str = r"40 36 0:36 /box/a\134x2db /c\040g ro - cgroup cgroup rw,cpu,memory";

    #[test]
    fn the_lowest_limit_of_the_own_group_and_those_above_it_counts() {
        type Files = &'static [(&'static str, &'static str)];
        let table: [(&str, &str, Files, Option<u64>); 12] = [
            (V2, "0::/a/b", &[("/cg/a/b/memory.max", "7\n"), ("/cg/a/memory.max", "9\n")], Some(7)),
            (V2, "0::/a/b", &[("/cg/a/b/memory.max", "max\n"), ("/cg/a/memory.max", "9\n")], Some(9)),
            (V2, "0::/a:b", &[("/cg/a:b/memory.max", "9\n"), ("/cg/a:b/memory.high", "8\n")], Some(8)),
            (V2, "0::/", &[("/cg/memory.max", "5\n")], Some(5)),
            (V2, "0::/a", &[("/cg/a/memory.max", "max\n"), ("/cg/b/memory.max", "1\n")], None),
            (V2, "0::/../a", &[("/cg/memory.max", "5\n")], None),
            (V1, "5:cpu:/x\n4:memory:/a/b\n0::/", &[("/cg/memory/a/memory.limit_in_bytes", "6\n")], Some(6)),
            (V1, "4:memory:/", &[("/cg/memory/memory.stat", "rss 1\nhierarchical_memory_limit 4\n")], Some(4)),
            (V1, "5:cpu:/\n4:memory:/", &[("/cg/cpu/memory.limit_in_bytes", "6\n")], None),
            (PART, r"4:cpu,memory:/box/a\x2db/c", &[("/c g/c/memory.limit_in_bytes", "3\n")], Some(3)),
            (PART, "4:cpu,memory:/other", &[("/c g/memory.limit_in_bytes", "3\n")], None),
            ("nonsense - cgroup2", "0::/", &[], None),
        ];
        for (mounts, groups, files, limit) in table {
            let own = [("/proc/self/mountinfo", mounts), ("/proc/self/cgroup", groups)];
            let read = |path: &Path| {
                own.iter().chain(files).find(|file| path == Path::new(file.0)).map(|file| file.1.to_string())
            };
            assert_eq!(of_cgroups(&read, of_group), limit, "{groups} {files:?}");
        }
        assert_eq!(of_cgroups(&|_| None, of_group), None);
    }

    #[test]
    fn the_files_that_a_group_caches_count_as_available() {
        let version_1 = "active_file 1\ntotal_active_file 20\ntotal_inactive_file 30\n";
        let table: [(&[_], _); 4] = [
            (&[("max", "100"), ("current", "90\n"), ("stat", "inactive_file 5\nactive_file 10\n")], Some(25)),
            (&[("limit_in_bytes", "100"), ("usage_in_bytes", "90"), ("stat", version_1)], Some(60)),
            (&[("max", "100")], Some(0)),
            (&[("max", "max"), ("current", "90")], None),
        ];
        for (files, available) in table {
            let read = |path: &Path| Some(files.iter().find(|file| path.extension().unwrap() == file.0)?.1.to_string());
            assert_eq!(available_in_group(&read, Path::new("/")), available, "{files:?}");
        }
        assert!((1..=limit()).contains(&super::available()));
    }
}
