//! How a statically linked program looks up names.

/// Makes glibc take hosts from `/etc/hosts` and DNS, and users from their files, as a static Go
/// program does. Otherwise it loads the modules that the machine's `nsswitch.conf` names. Those belong
/// to the machine's glibc, and may crash a program that contains another.
///
/// To be called first in `main`. Only a program's own crate knows whether it is linked statically.
pub fn use_built_in_sources() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            /// Declared in `<nss.h>`.
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        let sources = [
            (c"hosts", c"files dns"),
            (c"services", c"files"),
            (c"passwd", c"files"),
            (c"group", c"files"),
        ];
        for (database, sources) in sources {
            // SAFETY: both are constant strings that end with a zero, and glibc only reads them.
            let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
            assert_eq!(result, 0, "glibc has the database {database:?}");
        }
    }
}
