//! The public API of the last release, as a program that uses all of it. Nothing runs: if this
//! compiles, the libraries have kept their promise. `.ci/freeze_api` generates the module `frozen`.

// Lints have nothing to say about generated code, and would check it again.
#![cfg(not(clippy))]
// Only there the API is whole.
#![cfg(target_os = "linux")]
#![allow(unused, deprecated, drop_bounds, irrefutable_let_patterns, ambiguous_glob_reexports)]
#![deny(ambiguous_glob_imports)]

use std::marker::PhantomData;
use std::panic::{RefUnwindSafe, UnwindSafe};

/// Gives items a scope of their own.
macro_rules! check {
    ($($item:item)+) => { const _: () = { $($item)+ }; };
}

/// A module has these items. With `=`, they are those of another module: two globs may bring in the
/// same name only if it means one item.
macro_rules! paths {
    ($($module:ident)::+ => $($name:ident),+) => {
        use $($module)::+::{$($name as _),+};
    };
    ($($module:ident)::+ = $($home:ident)::+ => $($name:ident),+) => {
        check! {
            paths!($($module)::+ => $($name),+);
            mod both { pub(crate) use {$($module)::+::*, $($home)::+::*}; }
            use both::{$($name),+};
        }
    };
}

/// A type implements these traits.
macro_rules! implements {
    ($type:ty: $($bounds:tt)+) => { check! { trait Has: $($bounds)+ {} impl Has for $type {} } };
}

/// A reference points to exactly this type. In a single statement the compiler would coerce it.
macro_rules! has_type {
    ($value:expr, $type:ty) => {
        let found = type_of($value);
        let _: PhantomData<$type> = found;
    };
}

/// A struct or variant has these fields. Without `..` they make a full literal.
macro_rules! fields {
    ($it:ident, $path:path) => { let _ = $path; let $path = $it else { return }; };
    ($it:ident, $path:path { .. $($field:tt: $type:ty),* }) => {
        $(if let $path { $field: field, .. } = $it { has_type!(field, $type); })*
    };
    ($it:ident, $($path:ident)::+ { $($field:tt: $type:ty),* }) => {
        type_of(&[$it, &$($path)::+ { $($field: any()),* }]);
        fields!($it, $($path)::+ { .. $($field: $type),* });
    };
}

/// An enum has these variants. Without `_` they make an exhaustive match.
macro_rules! variants {
    ($it:ident, $enum:ident { $($variant:ident $({ $($fields:tt)* })?),* } $(, $rest:pat)?) => {
        match *$it {
            $($enum::$variant { .. } => { fields!($it, $enum::$variant $({ $($fields)* })?); })*
            $($rest => {})?
        }
    };
}

#[rustfmt::skip]
mod frozen;

trait AllAuto: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {}

impl<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + ?Sized> AllAuto for T {}

fn any<T>() -> T {
    unreachable!("the checks are only compiled")
}

fn type_of<T: ?Sized>(_: &T) -> PhantomData<T> {
    PhantomData
}

fn is_send(_: impl Send) {}
