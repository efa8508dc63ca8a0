//! Encrypts a backup in chunks.
//!
//! ```text
//! file  = header (length:u32 value)*
//! value = the encryption of: position:u128 bytes
//! ```
//!
//! Positions count up from a random start, so chunks cannot be reordered or mixed with those of
//! another file. A backup's own last line shows that it is complete.

use std::io::{self, BufRead, BufReader, BufWriter, Cursor, Read, Write};

use super::cipher::Cipher;
use super::error::KeyError;
use super::keyring::Keyring;

const HEADER: &[u8] = b"muster encrypted backup, format 1\n";
const CHUNK_BYTES: usize = 64 << 10;

impl Keyring {
    /// Returns a writer that encrypts a backup, unless the first key is `none`. Flush it at the end.
    ///
    /// # Errors
    ///
    /// Fails if `output` does.
    pub fn encrypt<W: Write>(&self, mut output: W) -> io::Result<impl Write + use<W>> {
        let cipher = self.current();
        if cipher.id().is_some() {
            output.write_all(HEADER)?;
        }
        let writer = Writer {
            output,
            cipher,
            position: rand::random(),
        };
        Ok(BufWriter::with_capacity(CHUNK_BYTES, writer))
    }

    /// Returns a reader that decrypts a backup, if it is encrypted. A missing key is an error of
    /// the first read.
    ///
    /// # Errors
    ///
    /// Fails if `input` does.
    pub fn decrypt<'a>(
        &self,
        mut input: impl Read + Send + 'a,
    ) -> io::Result<Box<dyn BufRead + Send + 'a>> {
        let mut start = Vec::new();
        (&mut input)
            .take(HEADER.len() as u64)
            .read_to_end(&mut start)?;
        if start != HEADER {
            return Ok(Box::new(BufReader::new(Cursor::new(start).chain(input))));
        }
        Ok(Box::new(BufReader::new(Reader {
            input: BufReader::new(input),
            keys: self.clone(),
            position: None,
            chunk: Cursor::default(),
        })))
    }
}

struct Writer<W> {
    output: W,
    cipher: Cipher,
    position: u128,
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.cipher.id().is_none() || bytes.is_empty() {
            return self.output.write(bytes);
        }
        let bytes = &bytes[..bytes.len().min(CHUNK_BYTES)];
        let chunk = [&self.position.to_le_bytes(), bytes].concat();
        let value = self.cipher.seal(chunk.into());
        let length = u32::try_from(value.len()).map_err(io::Error::other)?;
        self.output
            .write_all(&[&length.to_le_bytes(), &value[..]].concat())?;
        self.position = self.position.wrapping_add(1);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

struct Reader<R> {
    input: R,
    keys: Keyring,
    /// That of the last chunk.
    position: Option<u128>,
    chunk: Cursor<Vec<u8>>,
}

impl<R: BufRead> Reader<R> {
    fn next_chunk(&mut self) -> io::Result<()> {
        let damaged = || io::Error::other(KeyError::Damaged);
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let mut value = vec![0; (u32::from_le_bytes(length) as usize).min(2 * CHUNK_BYTES)];
        self.input.read_exact(&mut value)?;
        Cipher::id_of(&value).ok_or_else(damaged)?;
        self.chunk = Cursor::new(self.keys.open(&value).map_err(io::Error::other)?);
        let mut position = [0; 16];
        self.chunk.read_exact(&mut position)?;
        let position = u128::from_le_bytes(position);
        match self.position.replace(position) {
            Some(last) if last.wrapping_add(1) != position => Err(damaged()),
            _ => Ok(()),
        }
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.chunk.fill_buf()?.is_empty() && !self.input.fill_buf()?.is_empty() {
            self.next_chunk()?;
        }
        self.chunk.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decrypted(keys: &Keyring, file: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        keys.decrypt(file)?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn a_stream_needs_its_key_and_its_chunks_in_order() {
        let (keys, plain) = (
            Keyring::parse(&"ab".repeat(32)).unwrap(),
            vec![b'x'; 3 * CHUNK_BYTES],
        );
        let mut file = Vec::new();
        let mut writer = keys.encrypt(&mut file).unwrap();
        writer
            .write_all(&plain)
            .and_then(|()| writer.flush())
            .unwrap();
        drop(writer);
        assert!(!file.windows(8).any(|it| it == &plain[..8]));
        assert_eq!(decrypted(&keys, &file).unwrap(), plain);
        assert_eq!(decrypted(&keys, b"plain").unwrap(), b"plain");
        let error = decrypted(&Keyring::default(), &file).unwrap_err();
        assert!(
            error.to_string().contains("encrypted with the key"),
            "{error}"
        );

        let chunk = (file.len() - HEADER.len()) / 3;
        file.drain(HEADER.len() + chunk..HEADER.len() + 2 * chunk);
        let error = decrypted(&keys, &file).unwrap_err();
        assert_eq!(error.to_string(), "encrypted data is damaged");
    }
}
