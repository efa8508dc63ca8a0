//! Reads what `-f` names: files, directories and standard input.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use muster_yaml::documents::{self, Document, MAX_INPUT_BYTES, ReadError};

use crate::print;

/// The files of a directory that are read, as in kubectl.
const EXTENSIONS: [&str; 3] = ["json", "yaml", "yml"];

/// The file that describes the application in its folder.
pub const APPLICATION_FILE: &str = "muster.yaml";

/// Input that cannot be used. Each message names the file.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    #[error("failed to read {file}: {source}")]
    Read { file: String, source: io::Error },
    #[error("{0}: the input is larger than {limit} MiB", limit = MAX_INPUT_BYTES >> 20)]
    TooLarge(String),
    #[error(transparent)]
    Document(#[from] ReadError),
    #[error("{0}; if this file describes the application, leave out the name of the set")]
    Application(ReadError),
    /// A renderer that fails leaves empty output, which must not read as "remove everything".
    #[error("{0}: no objects found")]
    Empty(String),
}

/// Returns the objects of all `paths` in order. `-` is standard input.
pub fn read(paths: &[PathBuf], recursive: bool) -> Result<Vec<Document>, InputError> {
    read_except(paths, recursive, &|_| false)
}

/// Like [`read`], without the files of directories that `is_skipped`.
pub fn read_except(
    paths: &[PathBuf],
    recursive: bool,
    is_skipped: &dyn Fn(&Path) -> bool,
) -> Result<Vec<Document>, InputError> {
    let mut reader = Reader {
        is_skipped,
        documents: Vec::new(),
        bytes_left: MAX_INPUT_BYTES,
        recursive,
    };
    for path in paths {
        let before = reader.documents.len();
        if path == Path::new("-") {
            reader.file(name(path), Ok(io::stdin().lock()))?;
        } else if path.is_dir() {
            reader.directory(path)?;
        } else {
            reader.file(name(path), File::open(path))?;
        }
        if reader.documents.len() == before {
            return Err(InputError::Empty(name(path)));
        }
    }
    Ok(reader.documents)
}

/// Returns the objects in the output of a renderer.
pub fn read_output(renderer: &str, output: &[u8]) -> Result<Vec<Document>, InputError> {
    objects(
        renderer.to_owned(),
        &limited(renderer.to_owned(), Ok(output), MAX_INPUT_BYTES)?,
    )
}

fn objects(file: String, bytes: &[u8]) -> Result<Vec<Document>, InputError> {
    match documents::read(&file, bytes) {
        Err(error) if Path::new(&file).ends_with(APPLICATION_FILE) => {
            Err(InputError::Application(error))
        }
        Ok(documents) if documents.is_empty() => Err(InputError::Empty(file)),
        documents => Ok(documents?),
    }
}

/// Returns the content of one file.
pub fn read_file(path: &Path) -> Result<Vec<u8>, InputError> {
    limited(name(path), File::open(path), MAX_INPUT_BYTES)
}

fn limited(
    file: String,
    opened: io::Result<impl Read>,
    limit: usize,
) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    match opened.and_then(|it| it.take(limit as u64 + 1).read_to_end(&mut bytes)) {
        Err(source) => Err(InputError::Read { file, source }),
        Ok(length) if length > limit => Err(InputError::TooLarge(file)),
        Ok(_) => Ok(bytes),
    }
}

/// Returns what messages call a path.
pub fn name(path: &Path) -> String {
    if path == Path::new("-") {
        "stdin".to_owned()
    } else {
        path.display().to_string()
    }
}

struct Reader<'a> {
    is_skipped: &'a dyn Fn(&Path) -> bool,
    documents: Vec<Document>,
    bytes_left: usize,
    recursive: bool,
}

impl Reader<'_> {
    fn file(&mut self, file: String, opened: io::Result<impl Read>) -> Result<(), InputError> {
        let bytes = limited(file.clone(), opened, self.bytes_left)?;
        self.bytes_left -= bytes.len();
        self.documents.extend(objects(file, &bytes)?);
        Ok(())
    }

    /// Follows no link to a directory, so it cannot loop.
    fn directory(&mut self, directory: &Path) -> Result<(), InputError> {
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect);
        let mut entries: Vec<std::fs::DirEntry> = entries.map_err(|source| InputError::Read {
            file: name(directory),
            source,
        })?;
        entries.sort_by_key(std::fs::DirEntry::file_name);
        for path in entries.iter().map(std::fs::DirEntry::path) {
            let extension = path.extension().unwrap_or_default();
            if !path.is_dir() {
                if EXTENSIONS.iter().any(|it| extension == *it) && !(self.is_skipped)(&path) {
                    self.file(name(&path), File::open(&path))?;
                }
            } else if self.recursive && !path.is_symlink() {
                self.directory(&path)?;
            } else {
                let hint = if self.recursive { "" } else { "; -R reads it" };
                print::note(format_args!("skipped the directory {}{hint}", name(&path)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_read_in_order_and_no_path_may_be_empty() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name| dir.path().join(name);
        std::fs::create_dir(at("c")).unwrap();
        for file in ["d.json", "a.yml", "b.txt", "c/e.yaml"] {
            let object = format!("{{apiVersion: v1, kind: K, metadata: {{name: {file}}}}}");
            std::fs::write(at(file), object).unwrap();
        }
        let names = |recursive| {
            let all = read(&[at(""), at("b.txt")], recursive).unwrap();
            all.iter().map(Document::name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(false), "a.yml d.json b.txt");
        assert_eq!(names(true), "a.yml c/e.yaml d.json b.txt");
        std::fs::write(at("empty.yaml"), "# nothing\n---\n").unwrap();
        for path in ["empty.yaml", ""] {
            let error = read(&[at("a.yml"), at(path)], false).unwrap_err();
            assert!(error.to_string().ends_with("empty.yaml: no objects found"));
        }
    }

    #[test]
    fn endless_input_is_refused() {
        let error = read(&["/dev/zero".into()], false).unwrap_err().to_string();
        assert_eq!(error, "/dev/zero: the input is larger than 128 MiB");
    }
}
