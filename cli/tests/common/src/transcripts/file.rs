//! A transcript's file: blocks of actions and expected responses.

use std::path::{Path, PathBuf};

/// The line between actions and responses.
const DASHES: &str = "----";

/// The start of the line between etcd's responses and keel's, where they are meant to differ. The reason follows.
const CORRECTED: &str = "---- keel: ";

/// The prefix of a comment with flags for the server.
const FLAGS: &str = "# flags: ";

/// A file's blocks.
pub(super) struct Transcript {
    path: PathBuf,
    pub(super) blocks: Vec<Block>,
    /// What follows the last block.
    tail: Vec<String>,
}

/// Actions and their responses.
pub(super) struct Block {
    /// Comments and blank lines before it.
    before: Vec<String>,
    /// The number of its first action's line, from 1.
    pub(super) line: usize,
    /// The lines of its actions, unchanged.
    lines: Vec<String>,
    /// The expected responses; `None` if they are not recorded yet.
    pub(super) responses: Option<Vec<String>>,
    /// Why keel responds otherwise, and how.
    correction: Option<(String, Vec<String>)>,
}

impl Block {
    /// The responses that are expected of keel, or of etcd.
    pub(super) fn expected(&self, is_ours: bool) -> Option<&Vec<String>> {
        let corrected = self.correction.as_ref().filter(|_| is_ours);
        corrected.map(|(_, responses)| responses).or(self.responses.as_ref())
    }

    fn add_line(&mut self, line: &str) {
        if let Some(reason) = line.strip_prefix(CORRECTED) {
            self.correction = Some((reason.into(), Vec::new()));
            return;
        }
        match (&mut self.correction, &mut self.responses) {
            (Some((_, responses)), _) | (None, Some(responses)) => responses.push(line.into()),
            (None, None) if line == DASHES => self.responses = Some(Vec::new()),
            (None, None) => self.lines.push(line.into()),
        }
    }

    /// The actions: a line that begins with a space continues the one before.
    pub(super) fn actions(&self) -> Vec<String> {
        let mut actions: Vec<String> = Vec::new();
        for line in &self.lines {
            match actions.last_mut() {
                Some(action) if line.starts_with(' ') => action.push_str(line),
                _ => actions.push(line.clone()),
            }
        }
        actions
    }
}

impl Transcript {
    /// Reads a file.
    pub(super) fn read(path: &Path) -> Transcript {
        let text = std::fs::read_to_string(path)
            .unwrap_or_else(|why| panic!("{} cannot be read: {why}", path.display()));
        let mut transcript = Transcript { path: path.into(), blocks: Vec::new(), tail: Vec::new() };
        let mut lines = text.lines().enumerate().peekable();
        while let Some((number, line)) = lines.next() {
            if line.is_empty() || line.starts_with('#') {
                transcript.tail.push(String::from(line));
                continue;
            }
            let before = std::mem::take(&mut transcript.tail);
            let mut block = Block {
                before,
                line: number + 1,
                lines: vec![String::from(line)],
                responses: None,
                correction: None,
            };
            while let Some((_, line)) = lines.next_if(|(_, line)| !line.is_empty()) {
                block.add_line(line);
            }
            transcript.blocks.push(block);
        }
        transcript
    }

    /// The flags for the file's server.
    pub(super) fn flags(&self) -> Vec<&str> {
        let comments = self.blocks.iter().flat_map(|block| &block.before);
        let flags = comments.filter_map(|line| line.strip_prefix(FLAGS));
        flags.flat_map(str::split_whitespace).collect()
    }

    /// Writes the file with the current responses.
    pub(super) fn write(&self) {
        let mut text = String::new();
        let mut line = |line: &str| {
            text.push_str(line);
            text.push('\n');
        };
        for block in &self.blocks {
            block.before.iter().chain(&block.lines).for_each(|one| line(one));
            line(DASHES);
            block.responses.iter().flatten().for_each(|one| line(one));
            if let Some((reason, responses)) = &block.correction {
                line(&format!("{CORRECTED}{reason}"));
                responses.iter().for_each(|one| line(one));
            }
        }
        self.tail.iter().for_each(|one| line(one));
        std::fs::write(&self.path, text)
            .unwrap_or_else(|why| panic!("{} cannot be written: {why}", self.path.display()));
    }
}
