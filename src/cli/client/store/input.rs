//! The backup and the keys that a restore reads.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::path::{Path, PathBuf};

use muster_apiserver::{Backup, Keyring};
use muster_ctl::progress::Metered;
use muster_yaml::documents;
use tempfile::NamedTempFile;

use super::export::STDIO;
use super::identity::Identity;
use crate::daemon::keys;

pub(super) type Error = Box<dyn std::error::Error + Send + Sync>;

/// How an encrypted backup starts.
const ENCRYPTED: &[u8] = b"muster encrypted backup";
/// More than a file of keys can have.
const MAX_KEY_BYTES: u64 = 128 << 10;

/// A backup that can be read several times.
pub(super) struct Input {
    path: PathBuf,
    keys: Keyring,
    /// Holds standard input.
    _copy: Option<NamedTempFile>,
}

impl Input {
    /// Reads standard input into a file in `dir`, if the backup is there.
    pub(super) fn new(
        file: &Path,
        key_file: Option<&Path>,
        dir: Option<&Path>,
    ) -> Result<Self, Error> {
        let (mut stdin, mut start) = (io::stdin().lock(), Vec::new());
        let keys = if key_file == Some(Path::new(STDIO)) {
            (&mut stdin).take(MAX_KEY_BYTES).read_to_end(&mut start)?;
            let end = (start.windows(ENCRYPTED.len())).position(|it| it == ENCRYPTED);
            if end.is_none() && file == Path::new(STDIO) {
                return Err("expected keys, and then an encrypted backup".into());
            }
            let backup = start.split_off(end.unwrap_or(start.len()));
            keys::parse(&*std::mem::replace(&mut start, backup))?
        } else {
            keys::read(key_file)?
        };
        let mut copy = None;
        if file == Path::new(STDIO) {
            dir.map(crate::daemon::create_data_dir).transpose()?;
            let mut draft = dir.map_or_else(NamedTempFile::new, NamedTempFile::new_in)?;
            draft.write_all(&start)?;
            io::copy(
                &mut Metered::new(&mut stdin, "receiving the backup", None),
                &mut draft,
            )?;
            copy = Some(draft);
        }
        Ok(Self {
            path: copy.as_ref().map_or(file, NamedTempFile::path).to_owned(),
            keys,
            _copy: copy,
        })
    }

    /// Returns the hub's CA, if the backup has it.
    pub(super) fn identity(&self) -> io::Result<Option<Identity>> {
        Ok(Identity::split(self.text()?)?.0)
    }

    pub(super) fn open(&self) -> Result<Backup<impl BufRead + use<>>, Error> {
        Ok(Backup::open(Identity::split(self.text()?)?.1)?)
    }

    /// Streams the file. One with a byte order mark, as Windows saves it, is decoded in memory.
    fn text(&self) -> io::Result<Box<dyn BufRead + Send>> {
        let file = File::open(&self.path)?;
        let total = Some(file.metadata()?.len());
        let mut reader = BufReader::new(Metered::new(file, "reading the backup", total));
        if reader.fill_buf()?.first().is_none_or(u8::is_ascii) {
            return self.keys.decrypt(reader);
        }
        let bytes = std::fs::read(&self.path)?;
        let text = documents::decode(&self.path.to_string_lossy(), &bytes);
        (self.keys).decrypt(Cursor::new(text.map_err(io::Error::other)?.into_owned()))
    }
}
