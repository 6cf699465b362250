//! The state file of `truemirror follow`, which polls both sites to learn which cluster is active.
//! The file stores the cluster that was last chosen and its generation, a counter that orders the
//! responses. Without it, a restarted follower could believe a site whose information is outdated.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use truemirror_domain::failback::follower::Choice;

const LARGEST_FILE_BYTES: u64 = 4_096;

#[derive(Debug, thiserror::Error)]
pub(crate) enum StateFileError {
    #[error("cannot use the state file {}; check its directory and permissions", file.display())]
    Io { file: PathBuf, source: io::Error },
    #[error(
        "{} is not a state file of truemirror follow; choose another --state-file, or delete it",
        file.display()
    )]
    Invalid {
        file: PathBuf,
        source: serde_json::Error,
    },
    #[error("{} belongs to another --topic; give each follower its own --state-file", .0.display())]
    OtherTopic(PathBuf),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    topic: Option<String>,
    cluster: Option<String>,
    generation: i64,
}

pub(super) struct StateFile {
    file: PathBuf,
    saved: Content,
}

impl StateFile {
    /// Loads the file. Also writes it, so that a wrong path fails now rather than during a
    /// failover.
    pub(super) fn open(file: &Path, topic: Option<String>) -> Result<Self, StateFileError> {
        let file = file.to_owned();
        let saved = match read(&file) {
            Ok(bytes) if !bytes.is_empty() => match serde_json::from_slice::<Content>(&bytes) {
                Ok(content) if content.topic == topic => content,
                Ok(_) => return Err(StateFileError::OtherTopic(file)),
                Err(source) => return Err(StateFileError::Invalid { file, source }),
            },
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                return Err(StateFileError::Io { file, source });
            }
            Ok(_) | Err(_) => Content {
                topic,
                ..Content::default()
            },
        };

        let memory = Self { file, saved };
        memory.write(&memory.saved)?;
        Ok(memory)
    }

    pub(super) fn choice(&self) -> Option<Choice<String>> {
        Some(Choice {
            cluster: self.saved.cluster.clone()?,
            generation: self.saved.generation,
        })
    }

    pub(super) fn save(&mut self, choice: Option<&Choice<String>>) -> Result<(), StateFileError> {
        let content = Content {
            topic: self.saved.topic.clone(),
            cluster: choice.map(|choice| choice.cluster.clone()),
            generation: choice.map_or(0, |choice| choice.generation),
        };
        if content != self.saved {
            self.write(&content)?;
            self.saved = content;
        }
        Ok(())
    }

    fn write(&self, content: &Content) -> Result<(), StateFileError> {
        replace(&self.file, content).map_err(|source| StateFileError::Io {
            file: self.file.clone(),
            source,
        })
    }
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(file)?
        .take(LARGEST_FILE_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces the file atomically: a crash leaves either the old content or the new.
fn replace(file: &Path, content: &Content) -> io::Result<()> {
    // The rename would replace a device, such as /dev/null.
    if fs::metadata(file).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }

    let file = std::path::absolute(file)?;
    let draft = file.with_added_extension("new");
    let mut written = File::create(&draft)?;
    writeln!(written, "{}", serde_json::to_string(content)?)?;
    written.sync_all()?;

    fs::rename(&draft, &file)?;
    File::open(file.parent().unwrap_or(&file))?.sync_all()
}
