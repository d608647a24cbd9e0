//! Memory limits as a container has them: they include the page cache, and the kernel kills what exceeds them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::{env, fs, io, process};

/// A cgroup, v1 or v2. It is removed when dropped, so its processes have to end before.
pub struct MemoryCgroup(PathBuf);

impl MemoryCgroup {
    /// Creates one below the cgroup that `KEEL_CGROUP` names, or else below that of this process.
    pub fn create(bytes: u64) -> io::Result<MemoryCgroup> {
        static CREATED: AtomicU32 = AtomicU32::new(0);
        let parent = env::var_os("KEEL_CGROUP").map_or_else(own_cgroup, |path| Ok(path.into()))?;
        let path = parent.join(format!("keel-{}-{}", process::id(), CREATED.fetch_add(1, Relaxed)));
        fs::create_dir(&path)?;
        let cgroup = MemoryCgroup(path);
        fs::write(cgroup.file(["memory.limit_in_bytes", "memory.max"])?, bytes.to_string())?;
        if let Ok(swap) = cgroup.file(["memory.swappiness", "memory.swap.max"]) {
            fs::write(swap, "0")?;
        }
        Ok(cgroup)
    }

    /// The words before a command that is to run in it.
    pub fn enter(&self) -> Vec<String> {
        let procs = self.0.join("cgroup.procs").display().to_string();
        ["sh", "-c", r#"echo $$ >"$0" && exec "$@""#, &procs].map(String::from).to_vec()
    }

    /// Whether the kernel has killed one of its processes for lack of memory.
    pub fn has_oom_kill(&self) -> bool {
        let events =
            self.file(["memory.oom_control", "memory.events"]).and_then(fs::read_to_string);
        let events = events.expect("the kernel counts them");
        events.lines().filter_map(|line| line.strip_prefix("oom_kill ")).any(|count| count != "0")
    }

    /// A file, by its names in both versions.
    fn file(&self, names: [&str; 2]) -> io::Result<PathBuf> {
        let found = names.into_iter().map(|name| self.0.join(name)).find(|file| file.exists());
        found.ok_or_else(|| io::Error::other("the memory controller is not delegated"))
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

fn own_cgroup() -> io::Result<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let below = |root: &str, marker: &str| {
        groups.lines().find_map(|line| Some(Path::new(root).join(line.split_once(marker)?.1)))
    };
    let found = below("/sys/fs/cgroup/memory", ":memory:/").or(below("/sys/fs/cgroup", "0::/"));
    found.ok_or_else(|| io::ErrorKind::NotFound.into())
}
