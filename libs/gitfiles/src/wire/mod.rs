//! Remote repositories. Uses version 0 of Git's protocol, which all servers support and pushes
//! require.

mod advertisement;
mod daemon;
mod http;
mod net;
mod packet;
mod transport;

use std::io::{self, BufReader, Read};

use gix_hash::ObjectId;

use self::advertisement::{Advertisement, broken};
pub use self::http::check_authorities;
use self::packet::{Packet, SideBand};
use self::transport::{Conversation, Service};
use crate::config::{Config, Credentials};
use crate::error::{GitErrorKind, Result};
use crate::location::Location;
use crate::objects::{HASH, NewObjects};
use crate::remote::{Pushed, RemoteState, Start};
use crate::store::Store;

const AGENT: &str = concat!("agent=muster/", env!("CARGO_PKG_VERSION"));

/// A remote repository.
pub(crate) struct Wire<'c> {
    pub(crate) config: &'c Config,
    pub(crate) credentials: Credentials,
    pub(crate) location: &'c Location,
    pub(crate) reference: &'c str,
    pub(crate) store: &'c Store,
}

impl Wire<'_> {
    /// Finds the parent of the next commit and fetches its missing objects.
    pub(crate) fn remote_state(&self) -> Result<RemoteState> {
        match self.try_remote_state() {
            // The cache is corrupt. Clear it and fetch the whole tree.
            Err(GitErrorKind::Damaged { .. }) if self.store.tip()?.is_some() => {
                self.store.clear()?;
                self.try_remote_state()
            }
            other => other,
        }
    }

    fn try_remote_state(&self) -> Result<RemoteState> {
        let (shown, conversation) = self.open(Service::UploadPack)?;
        let start = match (shown.branch, shown.head) {
            (Some(tip), _) => Start::Branch(tip),
            (None, Some(tip)) => Start::Default(tip),
            (None, None) => Start::Empty,
        };
        if self.store.is_full(&self.config.limits)? {
            self.store.clear()?;
        }
        let kept = self.store.tip()?;
        match start.commit() {
            Some(tip) if kept != Some(tip) => {
                self.fetch(&shown, conversation, tip, kept)?;
                self.store.set_tip(Some(tip))?;
            }
            _ => conversation.leave(),
        }
        let objects = self.store.objects(&self.config.limits)?;
        if let Some(tip) = start.commit() {
            objects.tree_of(tip)?;
        }
        Ok(RemoteState { start, objects })
    }

    fn open(&self, service: Service) -> Result<(Advertisement, Box<dyn Conversation>)> {
        let limits = &self.config.limits;
        let mut conversation = match self.location {
            Location::Http(url) => http::Client {
                credentials: &self.credentials,
                authorities: self.config.authorities.as_deref(),
                limits,
            }
            .open(url, service)?,
            Location::Daemon { host, port, path } => {
                daemon::open(host, *port, path, service, limits)?
            }
            Location::Path(path) => {
                return Err(GitErrorKind::Protocol {
                    reason: format!("{} is on this machine", path.display()),
                });
            }
        };
        // Bound an endless advertisement. A line is about 100 bytes.
        let mut from = conversation.advertisement()?.take(limits.fetch_bytes);
        let shown = Advertisement::read(&mut from, self.reference)?;
        Ok((shown, conversation))
    }

    /// Fetches commit `tip` without its history or the objects of commit `kept`.
    fn fetch(
        &self,
        shown: &Advertisement,
        conversation: Box<dyn Conversation>,
        tip: ObjectId,
        kept: Option<ObjectId>,
    ) -> Result<()> {
        let shallow = shown.can("shallow");
        let side_band = shown.can("side-band-64k");
        let mut answer = conversation.exchange(fetch_request(shown, tip, kept))?;
        if shallow {
            // Skip the shallow list, because we never read history.
            while let Packet::Line(line) =
                packet::read(&mut answer).map_err(|error| broken(&error))?
            {
                refuse_error(&line)?;
            }
        }
        let mut last = packet::read(&mut answer).map_err(|error| broken(&error))?;
        // With multi_ack, the one `have` gets up to two answers before the final one.
        for _ in 0..2 {
            if matches!(&last, Packet::Line(line) if is_interim_ack(line)) {
                last = packet::read(&mut answer).map_err(|error| broken(&error))?;
            }
        }
        match last {
            Packet::Line(line) if line.starts_with(b"ACK ") || line.starts_with(b"NAK") => {}
            Packet::Line(line) => {
                refuse_error(&line)?;
                return Err(GitErrorKind::Protocol {
                    reason: "neither ACK nor NAK came".to_owned(),
                });
            }
            Packet::Flush => {
                return Err(GitErrorKind::Protocol {
                    reason: "the response has no pack".to_owned(),
                });
            }
        }
        let pack: Box<dyn Read> = if side_band {
            Box::new(SideBand::new(answer))
        } else {
            answer
        };
        self.store_pack(pack)
    }

    fn store_pack(&self, pack: Box<dyn Read>) -> Result<()> {
        let limits = &self.config.limits;
        let mut pack = BufReader::new(LimitedReader {
            from: pack,
            left: limits.fetch_bytes,
            failed: None,
        });
        let taken = self.store.add_pack(&mut pack, limits)?;
        match (taken, pack.into_inner().failed) {
            (Ok(()), _) => Ok(()),
            (Err(_), Some(Failure::TooLarge)) => Err(GitErrorKind::TooLarge {
                what: "the server's response",
                limit: limits.fetch_bytes,
            }),
            (Err(_), Some(Failure::Read(error))) => Err(broken(&error)),
            (Err(reason), None) => Err(GitErrorKind::Damaged {
                reason: format!("the pack that the server sends: {reason}"),
            }),
        }
    }

    /// Moves the branch to `new` if it still points to `old`.
    pub(crate) fn push(
        &self,
        old: Option<ObjectId>,
        new: ObjectId,
        objects: &NewObjects,
    ) -> Result<Pushed> {
        let (shown, conversation) = self.open(Service::ReceivePack)?;
        if shown.branch != old {
            conversation.leave();
            return Ok(moved(shown.branch));
        }
        if !shown.can("report-status") {
            return Err(GitErrorKind::Unsupported {
                what: "a server without report-status".to_owned(),
            });
        }
        let pack = objects.pack()?;
        let mut request = Vec::new();
        let zero = ObjectId::null(HASH);
        let from = old.unwrap_or(zero);
        let command = format!("{from} {new} {}\0 report-status {AGENT}", self.reference);
        packet::write(&mut request, &command);
        packet::flush(&mut request);
        request.extend_from_slice(&pack);
        let mut answer = conversation.exchange(request)?;
        match read_report(&mut answer, self.reference)? {
            None => {
                self.keep(new, &pack);
                Ok(Pushed::Done)
            }
            Some(reason) => {
                // Servers word a conflict in many ways, so compare the tip instead.
                let (shown, conversation) = self.open(Service::ReceivePack)?;
                conversation.leave();
                if shown.branch == old && !is_about_a_lock(&reason) {
                    return Err(GitErrorKind::Refused { reason });
                }
                Ok(if shown.branch == old {
                    Pushed::Moved
                } else {
                    moved(shown.branch)
                })
            }
        }
    }

    /// Caches the pushed objects. If that fails, the next call fetches them.
    fn keep(&self, tip: ObjectId, mut pack: &[u8]) {
        let kept = self.store.add_pack(&mut pack, &self.config.limits);
        if !matches!(kept, Ok(Ok(()))) || self.store.set_tip(Some(tip)).is_err() {
            // Even if this fails, the recorded tip is still complete.
            let _ = self.store.set_tip(None);
        }
    }
}

/// Builds the request for commit `tip`, without its history or the objects of commit `kept`.
fn fetch_request(shown: &Advertisement, tip: ObjectId, kept: Option<ObjectId>) -> Vec<u8> {
    let mut request = Vec::new();
    // Without thin packs, the server sends a shallow commit in full.
    let requested = [
        // Azure DevOps refuses clients without these.
        "multi_ack",
        "multi_ack_detailed",
        "side-band-64k",
        "thin-pack",
        "ofs-delta",
        "no-progress",
        "shallow",
    ];
    let mut want = format!("want {tip}");
    for capability in requested.into_iter().filter(|known| shown.can(known)) {
        want = format!("{want} {capability}");
    }
    packet::write(&mut request, &format!("{want} {AGENT}\n"));
    if shown.can("shallow") {
        // Otherwise the server may omit objects that exist only in the commit's history.
        if let Some(kept) = kept {
            packet::write(&mut request, &format!("shallow {kept}\n"));
        }
        packet::write(&mut request, "deepen 1\n");
    }
    packet::flush(&mut request);
    if let Some(kept) = kept {
        packet::write(&mut request, &format!("have {kept}\n"));
    }
    packet::write(&mut request, "done\n");
    request
}

/// Such a line has a third word: `continue`, `common` or `ready`.
fn is_interim_ack(line: &[u8]) -> bool {
    let rest = line.trim_ascii_end().strip_prefix(b"ACK ");
    rest.is_some_and(|rest| rest.contains(&b' '))
}

const fn moved(branch: Option<ObjectId>) -> Pushed {
    match branch {
        Some(_) => Pushed::Moved,
        None => Pushed::Vanished,
    }
}

/// Returns whether another push held the reference's lock. It may not have moved the branch yet.
fn is_about_a_lock(reason: &str) -> bool {
    reason.contains("failed to update ref") || reason.contains("lock")
}

fn refuse_error(line: &[u8]) -> Result<()> {
    match line.strip_prefix(b"ERR ") {
        Some(text) => Err(GitErrorKind::Protocol {
            reason: format!("the server says: {}", String::from_utf8_lossy(text).trim()),
        }),
        None => Ok(()),
    }
}

/// Reads the report of a push. Returns the server's reason if it was rejected.
fn read_report(from: &mut dyn Read, reference: &str) -> Result<Option<String>> {
    let mut told = None;
    loop {
        let line = match packet::read(from).map_err(|error| broken(&error))? {
            Packet::Flush => break,
            Packet::Line(line) => line,
        };
        let line = String::from_utf8_lossy(&line).trim().to_owned();
        if let Some(result) = line.strip_prefix("unpack ") {
            if result != "ok" {
                return Ok(Some(format!("unpack: {result}")));
            }
        } else if line.strip_prefix("ok ") == Some(reference) {
            told = Some(None);
        } else if let Some(rest) = line.strip_prefix("ng ") {
            let reason = rest.strip_prefix(reference).unwrap_or(rest).trim();
            told = Some(Some(reason.to_owned()));
        } else if let Some(text) = line.strip_prefix("ERR ") {
            told = Some(Some(text.to_owned()));
        }
    }
    told.ok_or_else(|| GitErrorKind::Protocol {
        reason: "the server did not report the result of the push".to_owned(),
    })
}

/// A size-limited reader that remembers why it failed.
struct LimitedReader {
    from: Box<dyn Read>,
    left: u64,
    failed: Option<Failure>,
}

enum Failure {
    TooLarge,
    Read(io::Error),
}

impl Read for LimitedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.from.read(buffer) {
            Ok(count) if count as u64 > self.left => {
                self.failed = Some(Failure::TooLarge);
                Err(io::Error::other("too large"))
            }
            Ok(count) => {
                self.left -= count as u64;
                Ok(count)
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Err(error),
            Err(error) => {
                let copy = io::Error::new(error.kind(), error.to_string());
                self.failed = Some(Failure::Read(error));
                Err(copy)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::parse_id;

    fn report(lines: &[&str]) -> Result<Option<String>> {
        let mut bytes = Vec::new();
        for line in lines {
            packet::write(&mut bytes, line);
        }
        packet::flush(&mut bytes);
        read_report(&mut bytes.as_slice(), "refs/heads/main")
    }

    #[test]
    fn reads_reports() {
        assert_eq!(
            report(&["unpack ok\n", "ok refs/heads/main\n"]).unwrap(),
            None
        );
        assert_eq!(
            report(&["unpack ok\n", "ng refs/heads/main hook declined\n"])
                .unwrap()
                .as_deref(),
            Some("hook declined")
        );
        assert_eq!(
            report(&["unpack disk full\n", "ng refs/heads/main x\n"])
                .unwrap()
                .as_deref(),
            Some("unpack: disk full")
        );
        assert_eq!(report(&["ERR no\n"]).unwrap().as_deref(), Some("no"));
        for silent in [
            &[][..],
            &["unpack ok\n"],
            &["unpack ok\n", "ok refs/heads/other\n"],
        ] {
            let error = report(silent).unwrap_err();
            assert!(matches!(error, GitErrorKind::Protocol { .. }), "{error}");
        }
        let cut = read_report(&mut b"".as_slice(), "refs/heads/main").unwrap_err();
        assert!(matches!(cut, GitErrorKind::Broken { .. }), "{cut}");
    }

    #[test]
    fn a_fetch_requests_one_commit_and_names_the_cached_one() {
        let [tip, kept] = ["1", "2"].map(|digit| parse_id(digit.repeat(40).as_bytes()).unwrap());
        let asked = |capabilities: &str, kept| {
            let mut bytes = Vec::new();
            packet::write(&mut bytes, &format!("{tip} HEAD\0{capabilities}"));
            packet::flush(&mut bytes);
            let shown = Advertisement::read(&mut bytes.as_slice(), "refs/heads/main").unwrap();
            let request = fetch_request(&shown, tip, kept);
            let mut request = request.as_slice();
            let mut lines = Vec::new();
            while !request.is_empty() {
                lines.push(match packet::read(&mut request).unwrap() {
                    Packet::Flush => "flush".to_owned(),
                    Packet::Line(line) => String::from_utf8(line).unwrap().trim().to_owned(),
                });
            }
            lines
        };
        let want = |more: &str| format!("want {tip}{more} {AGENT}");
        assert_eq!(
            asked("multi_ack thin-pack shallow filter", Some(kept)),
            [
                want(" multi_ack thin-pack shallow"),
                format!("shallow {kept}"),
                "deepen 1".to_owned(),
                "flush".to_owned(),
                format!("have {kept}"),
                "done".to_owned(),
            ]
        );
        assert_eq!(
            asked("shallow", None),
            [&want(" shallow"), "deepen 1", "flush", "done"]
        );
        assert_eq!(
            asked("side-band-64k", Some(kept)),
            [
                &want(" side-band-64k"),
                "flush",
                &format!("have {kept}"),
                "done"
            ]
        );
    }
}
