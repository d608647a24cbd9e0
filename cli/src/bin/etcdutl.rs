//! etcdutl: etcd's commands on the files of stopped members.

/// As in the server: a database is built from millions of small allocations.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    keel_cli::utl::main()
}
