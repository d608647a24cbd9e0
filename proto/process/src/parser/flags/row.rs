//! How a row of the table becomes a field of [`Options`].

use super::{Flag, Options};
use crate::parser::settings::Settings;
use crate::parser::values;
use keel_host::settings::SettingError;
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
        #[allow(missing_docs, reason = "each field has the name of its flag, whose row explains it")]
        pub struct Options {
            /// The texts that the values were parsed from, and where they were set.
            pub written: Settings,
            $($($(pub $field: $type,)?)*)*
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
    pub(in crate::parser) fn of(settings: &Settings) -> Result<Options, SettingError> {
        let mut rows = RowReader { settings, refusal: None };
        let options = Options::read(&mut rows);
        rows.refusal.map_or(Ok(options), Err)
    }

    /// Parses each flag, and takes the default in place of a value that is refused.
    pub fn or_defaults(settings: &Settings) -> Options {
        Options::read(&mut RowReader { settings, refusal: None })
    }

    /// The data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| format!("{}.etcd", self.name).into())
    }
}

/// Parses row after row, and keeps the first refusal.
pub(super) struct RowReader<'a> {
    pub(super) settings: &'a Settings,
    refusal: Option<SettingError>,
}

impl RowReader<'_> {
    pub(super) fn read<T>(
        &mut self,
        &Flag { name, default, .. }: &Flag,
        parse: impl Fn(FlagText<'_>) -> Result<T, SettingError>,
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
pub(in crate::parser) struct FlagText<'a> {
    settings: &'a Settings,
    name: &'static str,
}

impl<'a> FlagText<'a> {
    pub(in crate::parser) fn text(self) -> &'a str {
        self.settings.text(self.name)
    }

    /// The value, for a parser that goes on from there.
    pub(in crate::parser) fn plain<T: Plain>(self) -> Result<T, SettingError> {
        T::parse(self)
    }

    /// The error of Go's flag package, which quotes the value.
    pub(in crate::parser) fn invalid(self, why: impl Display) -> SettingError {
        self.settings.invalid(self.name, &why.to_string())
    }

    /// An error that names only the place of the flag.
    pub(in crate::parser) fn refused(self, why: impl Display) -> SettingError {
        SettingError::new(format!("{}: {why}", self.settings.place(self.name)))
    }
}

/// A value that only counts while another flag is on. As in etcd, it may be invalid otherwise.
pub(super) type IfUsed<T> = Result<T, SettingError>;

/// The parser of an [`IfUsed`].
pub(super) fn if_used<T>(
    parse: impl Fn(FlagText<'_>) -> Result<T, SettingError>,
) -> impl Fn(FlagText<'_>) -> Result<IfUsed<T>, SettingError> {
    move |flag| Ok(parse(flag))
}

/// A type that says by itself how it is parsed.
pub(in crate::parser) trait Plain: Sized {
    fn parse(flag: FlagText<'_>) -> Result<Self, SettingError>;
}

macro_rules! plain {
    ($($($type:ty),* => |$flag:ident| $parsed:expr;)*) => {
        $($(impl Plain for $type {
            fn parse($flag: FlagText<'_>) -> Result<Self, SettingError> {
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
