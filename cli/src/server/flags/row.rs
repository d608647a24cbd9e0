//! How a row of the table becomes a field of [`Options`].

use super::{Flag, Options};
use crate::server::settings::Settings;
use crate::server::values;
use keel_tools::exit::ExitError;
use secrecy::SecretString;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

/// Makes the list of `ALL` groups and `Options` from the same rows.
macro_rules! table {
    ($($group:literal {
        $($(#[doc = $help:literal])+ $kind:ident $arguments:tt $(.$method:ident $value:tt)*
            $(=> $field:ident: $type:ty $(= $parser:expr)?)?;)*
    })*) => {
        const ALL: &[Group] = &[$(Group {
            name: $group,
            flags: &[$(Flag { help: concat!($($help),+).trim_ascii(), ..$kind $arguments $(.$method $value)* }),*],
        }),*];

        /// The value of each flag, in the type that its row names.
        pub(in crate::server) struct Options {
            /// The texts that the values were parsed from, and where they were set.
            pub(in crate::server) written: Settings,
            $($($(pub(in crate::server) $field: $type,)?)*)*
        }

        impl Options {
            pub(super) fn read(rows: &mut RowReader<'_>) -> Options {
                Options {
                    written: rows.settings.clone(),
                    $($($($field: rows.read(&$kind $arguments, table!(@parser $($parser)?)),)?)*)*
                }
            }
        }
    };
    (@parser) => { super::row::Plain::parse };
    (@parser $parser:expr) => { $parser };
}

impl Options {
    /// Parses each flag.
    pub(in crate::server) fn of(settings: &Settings) -> Result<Options, ExitError> {
        let mut rows = RowReader { settings, refusal: None };
        let options = Options::read(&mut rows);
        rows.refusal.map_or(Ok(options), Err)
    }

    /// Parses each flag, and takes the default in place of a value that is refused.
    pub(in crate::server) fn or_defaults(settings: &Settings) -> Options {
        Options::read(&mut RowReader { settings, refusal: None })
    }

    /// The data directory.
    pub(in crate::server) fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| format!("{}.etcd", self.name).into())
    }
}

/// Parses row after row, and keeps the first refusal.
pub(super) struct RowReader<'a> {
    pub(super) settings: &'a Settings,
    refusal: Option<ExitError>,
}

impl RowReader<'_> {
    pub(super) fn read<T>(
        &mut self,
        &Flag { name, default, .. }: &Flag,
        parse: impl Fn(FlagText<'_>) -> Result<T, ExitError>,
    ) -> T {
        parse(FlagText { settings: self.settings, name }).unwrap_or_else(|refusal| {
            self.refusal.get_or_insert(refusal);
            let settings = &self.settings.clone().with(name, default.to_owned());
            parse(FlagText { settings, name }).expect("a flag's default is valid")
        })
    }
}

/// What a row's parser gets. A parser sees only its own flag, and reads no file.
#[derive(Clone, Copy)]
pub(in crate::server) struct FlagText<'a> {
    settings: &'a Settings,
    name: &'static str,
}

impl<'a> FlagText<'a> {
    pub(in crate::server) fn text(self) -> &'a str {
        self.settings.text(self.name)
    }

    /// The value, for a parser that goes on from there.
    pub(in crate::server) fn plain<T: Plain>(self) -> Result<T, ExitError> {
        T::parse(self)
    }

    /// The error of Go's flag package, which quotes the value.
    pub(in crate::server) fn invalid(self, why: impl Display) -> ExitError {
        self.settings.invalid(self.name, &why.to_string())
    }

    /// An error that names only the place of the flag.
    pub(in crate::server) fn refused(self, why: impl Display) -> ExitError {
        ExitError::new(format!("{}: {why}", self.settings.place(self.name)))
    }
}

/// A value that only counts while another flag is on. As in etcd, it may be invalid otherwise.
pub(super) type IfUsed<T> = Result<T, ExitError>;

/// The parser of an [`IfUsed`].
pub(super) fn if_used<T>(
    parse: impl Fn(FlagText<'_>) -> Result<T, ExitError>,
) -> impl Fn(FlagText<'_>) -> Result<IfUsed<T>, ExitError> {
    move |flag| Ok(parse(flag))
}

/// A type that says by itself how it is parsed.
pub(in crate::server) trait Plain: Sized {
    fn parse(flag: FlagText<'_>) -> Result<Self, ExitError>;
}

macro_rules! plain {
    ($($($type:ty),* => |$flag:ident| $parsed:expr;)*) => {
        $($(impl Plain for $type {
            fn parse($flag: FlagText<'_>) -> Result<Self, ExitError> {
                $parsed
            }
        })*)*
    };
}

plain! {
    bool, i64, u32, u64, usize => |flag| flag.settings.parsed(flag.name);
    Duration => |flag| flag.settings.duration(flag.name);
    String => |flag| Ok(flag.text().to_owned());
    SecretString => |flag| Ok(flag.text().into());
    Option<String> => |flag| Ok((!flag.text().is_empty()).then(|| flag.text().into()));
    Option<PathBuf> => |flag| Ok(flag.settings.path(flag.name).map(PathBuf::from));
    Vec<String> => |flag| Ok(values::names(flag.text()));
}
