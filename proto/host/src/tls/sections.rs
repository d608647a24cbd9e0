//! The one reader of PEM: for certificates, keys and revocation lists.
//!
//! As in Go, a damaged section does not hide the others, so the library gets one section at a time. Its errors
//! quote the file, which may hold a key, and are never passed on.

use crate::text::decode;
use pem::PemError;
use thiserror::Error;

const BEGIN: &str = "-----BEGIN ";

/// A whole section of a file. It has no `Debug`, since it may be a private key.
pub(super) struct Section {
    /// The number of its first line.
    pub(super) line: usize,
    pub(super) label: String,
    /// Whether its label or a header says so.
    pub(super) is_encrypted: bool,
    pub(super) der: Vec<u8>,
}

impl Section {
    /// Go takes all labels that end in these words.
    pub(super) fn is_private_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }
}

/// A section that cannot be read.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("the PEM section at line {line} {flaw}")]
pub(super) struct Damage {
    line: usize,
    flaw: Flaw,
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
enum Flaw {
    #[error("has other characters before its -----BEGIN")]
    Indented,
    #[error("has the two characters \\n in place of its line ends")]
    Flattened,
    #[error("is cut short")]
    CutShort,
    #[error("is damaged")]
    Other,
}

/// All sections of a file, in their order. The text between them may have any encoding.
pub(super) fn sections(file: &[u8]) -> Vec<Result<Section, Damage>> {
    let text = decode(file).lossy();
    let parts: Vec<&str> = text.split(BEGIN).collect();
    let mut line = 1;
    let read = |[before, part]: &[&str; 2]| {
        line += before.matches('\n').count();
        // Go skips such a section, so an authority can be turned off with a `#`.
        if !before.is_empty() && !before.ends_with(['\r', '\n']) {
            return Err(Damage { line, flaw: Flaw::Indented });
        }
        section(line, part).map_err(|flaw| Damage { line, flaw })
    };
    parts.array_windows().map(read).collect()
}

/// The sections of a file that are left out.
pub(super) fn damage(file: &[u8]) -> Vec<Damage> {
    sections(file).into_iter().filter_map(Result::err).collect()
}

/// Reads what follows a `-----BEGIN `.
fn section(line: usize, part: &str) -> Result<Section, Flaw> {
    // Go allows empty lines anywhere. To the library, all that comes before one is a header.
    let (headers, rest): (Vec<&str>, Vec<&str>) = part
        .split(['\r', '\n'])
        .filter(|text| !text.is_empty())
        .partition(|text| text.contains(':') && !text.contains("-----"));
    let parsed =
        pem::parse(format!("{BEGIN}{}", rest.join("\n"))).map_err(|error| match error {
            _ if part.contains("\\n") => Flaw::Flattened,
            PemError::MalformedFraming => Flaw::CutShort,
            _ => Flaw::Other,
        })?;
    let label = parsed.tag().to_owned();
    let is_encrypted = label.contains("ENCRYPTED") || headers.contains(&"Proc-Type: 4,ENCRYPTED");
    Ok(Section { line, label, is_encrypted, der: parsed.into_contents() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "-----BEGIN A-----\nb25l\n-----END A-----\n";

    fn read(file: impl AsRef<[u8]>) -> Vec<String> {
        let shown = |section: Result<Section, Damage>| match section {
            Ok(section) => format!("{} {}", section.label, section.der.escape_ascii()),
            Err(damage) => damage.to_string().replace("the PEM section at ", ""),
        };
        sections(file.as_ref()).into_iter().map(shown).collect()
    }

    #[test]
    fn a_file_as_people_save_it_has_the_same_sections() {
        let wide = format!("\u{feff}{ONE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [
            ONE.trim_end().into(),
            ONE.replace('\n', "\r\n").into(),
            ONE.replace('\n', "\r").into(),
            ONE.replace('\n', " \n\n").into(),
            ONE.replace('\n', " ").into(),
            ONE.replacen('\n', "\nComment: ours\n", 1).into(),
            format!("\u{feff}{ONE}").into(),
            [b"friendlyName: M\xfcller\n", ONE.as_bytes()].concat(),
            wide,
        ] {
            assert_eq!(read(&file), ["A one"], "{}", file.escape_ascii());
        }
    }

    #[test]
    fn a_damaged_section_is_named_and_hides_no_other() {
        for (damaged, why) in [
            (format!("{}\n", &ONE[..20]), "line 4 is cut short"),
            (ONE.replace("b25l", "b2?l"), "line 4 is damaged"),
            (ONE.replace("END A", "END B"), "line 4 is damaged"),
            (format!("#{ONE}"), "line 4 has other characters before its -----BEGIN"),
            (
                ONE.replace('\n', "\\n") + "\n",
                "line 4 has the two characters \\n in place of its line ends",
            ),
        ] {
            assert_eq!(read(format!("{ONE}{damaged}{ONE}")), ["A one", why, "A one"]);
        }
    }
}
