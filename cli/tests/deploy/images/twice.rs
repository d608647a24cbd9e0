//! A second build of the same sources gives the same programs, byte for byte.

use crate::engine::{BUILT, Engine};
use keel_testing::assert_contains;

/// The value of `KEEL_IMAGES` for this step, which takes as long as the first build.
const ASKED: &str = "twice";
const AGAIN: &str = "keel-test/again";

pub(crate) fn a_second_build_gives_the_same_programs(engine: &Engine) {
    if std::env::var("KEEL_IMAGES").as_deref() != Ok(ASKED) {
        return println!("no second build is compared: KEEL_IMAGES is not `{ASKED}`");
    }
    // The first build is the one in the images, which the engine has kept.
    engine.build_ours("build", BUILT, &[]);
    engine.build_ours("build", AGAIN, &["--no-cache"]);
    let script = "cd /out && find bin share -type f | sort | xargs sha256sum";
    let sums = |image: &str| engine.must(&["run", "--rm", image, "sh", "-c", script]);
    let (first, second) = (sums(BUILT), sums(AGAIN));
    assert_contains(&first, "bin/etcdutl");
    assert_eq!(first, second);
}
