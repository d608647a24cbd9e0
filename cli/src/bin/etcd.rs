//! The server, under etcd's name.

#[cfg(not(unix))]
compile_error!(
    "the server needs Linux or macOS; build the tools with `--bin etcdctl --bin etcdutl`"
);

use std::process::ExitCode;

/// Calls make many small allocations, which take noticeably less CPU with jemalloc than with
/// glibc's allocator.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        keel_tools::name_service::use_built_in_sources();
    }
    #[cfg(target_os = "linux")]
    tune_memory();
    keel_cli::server::main()
}

#[cfg(target_os = "linux")]
fn tune_memory() {
    use tikv_jemalloc_ctl::{Access, Name};

    /// Milliseconds after which jemalloc's thread returns unused memory to the kernel. With the default of ten
    /// seconds, the peaks of several checkpoints would add up.
    const DECAY_MS: isize = 1000;

    // For the arena of this thread, and for those to come. If that fails, memory only returns later.
    for key in [c"arena.0.dirty_decay_ms", c"arenas.dirty_decay_ms"] {
        // SAFETY: both keys hold an `ssize_t`, which any thread may set, and which only times the release of free pages.
        let name = unsafe { Name::<isize>::from_c_str(key) };
        let _ = name.and_then(|it| it.write(DECAY_MS));
    }
    // The kernel backs a fragmented heap with huge pages again and again, so a server with many
    // clients would grow to nearly twice its size. A kernel that does not know the call makes none.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}
