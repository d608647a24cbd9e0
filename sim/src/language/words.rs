//! The words of a path or a command line, which keep their letter case.

/// The words of a line after its first `skipped` ones. As in a shell, quotes protect blanks, and `#` begins a comment
/// only at the beginning of a word.
pub(super) fn words_after(skipped: usize, line: &str) -> Result<Vec<String>, String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for letter in line.chars() {
        match (quote, letter) {
            (None, '#') if word.is_none() => break,
            (None, _) if letter.is_whitespace() => words.extend(word.take()),
            (None, '"' | '\'') => {
                word.get_or_insert_default();
                quote = Some(letter);
            }
            (Some(open), _) if letter == open => quote = None,
            _ => word.get_or_insert_default().push(letter),
        }
    }
    match quote {
        Some(open) => Err(format!("the quote {open} is not closed")),
        None => Ok(words.into_iter().chain(word).skip(skipped).collect()),
    }
}

/// A text as one such word.
pub(super) fn quoted(text: &str) -> String {
    match text.contains(|letter: char| letter.is_whitespace() || "\"'#".contains(letter)) {
        true => format!("'{}'", text.replace('\'', "'\"'\"'")),
        false => text.to_owned(),
    }
}
