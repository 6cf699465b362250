//! Parses a page of the manual into *steps*: a block of shell commands, and the output shown below
//! it. `Terminal` runs the steps.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex};

use regex::Regex;

/// A block of commands, and the block of output right below it.
static STEP: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?s)```sh\n(?<command>.*?)\n```(?:\n\n```text\n(?<shown>.*?)\n```)?").unwrap()
});

pub(crate) struct Step {
    pub(crate) command: String,
    pub(super) shown: Option<String>,
    file: PathBuf,
    /// The number of steps before this one on its page.
    position: usize,
}

/// The steps of a page that a test has not taken yet.
pub(crate) struct Page {
    steps: VecDeque<Step>,
}

impl Page {
    /// `name` is a path from the root of the repository.
    pub(crate) fn read(name: &str) -> Self {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
        let text = fs::read_to_string(&file).unwrap();

        let found = STEP.captures_iter(&text).enumerate();
        let steps = found.map(|(position, blocks)| Step {
            command: blocks["command"].to_owned(),
            shown: blocks.name("shown").map(|block| block.as_str().to_owned()),
            file: file.clone(),
            position,
        });
        Self {
            steps: steps.collect(),
        }
    }

    /// Takes the next step, whose command must have these words.
    pub(crate) fn step(&mut self, words: &str) -> Step {
        let step = self.steps.pop_front().expect("a further step");
        assert!(step.command.contains(words), "{words}: {}", step.command);
        step
    }

    /// Fails if the page has a step that the test has left out.
    pub(super) fn finish(self) {
        assert_eq!(self.script(), "");
    }

    /// The commands of all remaining steps.
    fn script(self) -> String {
        let steps = self.steps.into_iter();
        steps.map(|step| step.command + "\n").collect()
    }

    /// The remaining commands, with `bootstrap` in place of `west`. That listener needs no
    /// authentication.
    pub(crate) fn script_for(self, bootstrap: &str) -> String {
        let example = "kafka-west:9093 --command-config west-admin.properties";
        self.script().replace(example, bootstrap)
    }
}

/// The first block of settings on the page `name` that has these words.
pub(super) fn settings_on(name: &str, words: &str) -> String {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap();
    let starts = text.split("```toml\n").skip(1);
    let mut blocks = starts.map(|rest| rest.split_once("```").unwrap().0);

    let block = blocks.find(|block| block.contains(words));
    block.expect(words).to_owned()
}

impl Step {
    /// Replaces the output that the page shows.
    pub(super) fn write_output(&self, output: &str) {
        // Several tests follow the same page.
        static WRITING: Mutex<()> = Mutex::new(());
        let _writing = WRITING.lock().unwrap();

        let mut text = fs::read_to_string(&self.file).unwrap();
        let blocks = STEP.captures_iter(&text).nth(self.position).unwrap();
        let shown = blocks.name("shown").unwrap().range();
        text.replace_range(shown, output);
        fs::write(&self.file, text).unwrap();
    }
}
