//! Identifies the core's sources, for the headers of recordings.
//!
//! Any change may alter what a node decides, and nobody has to remember to raise a hash. It is git's id of the
//! tree `src`, so `git log --find-object` leads from a recording to its commit. It is computed here, because a
//! build may have no repository, or changes that are not committed.

use sha1::digest::Output;
use sha1::{Digest, Sha1};
use std::path::Path;
use std::{fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    let id = String::from_iter(tree_id(Path::new("src"))?.iter().map(|it| format!("{it:02x}")));
    println!("cargo::rustc-env=KEEL_CORE_TREE={id:.12}");
    Ok(())
}

fn tree_id(dir: &Path) -> io::Result<Output<Sha1>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if path.is_dir() {
            // Git sorts a directory as if its name ended in a slash.
            entries.push((format!("{name}/"), format!("40000 {name}\0"), tree_id(&path)?));
        } else if name.ends_with(".rs") && !name.starts_with('.') {
            let id = object_id("blob", &fs::read(path)?);
            entries.push((name.clone(), format!("100644 {name}\0"), id));
        }
    }
    entries.sort();
    let tree = entries.iter().flat_map(|(_, head, id)| head.bytes().chain(*id));
    Ok(object_id("tree", &tree.collect::<Vec<u8>>()))
}

fn object_id(kind: &str, content: &[u8]) -> Output<Sha1> {
    Sha1::new_with_prefix(format!("{kind} {}\0", content.len())).chain_update(content).finalize()
}
