//! A PostgreSQL server with the database `muster`, which the user `muster` owns.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tokio::process::Command;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::live::LIMIT;
use super::parts::{Part, Parts};
use super::process::Process;
use super::{eventually, on_free_ports};

/// The password of the user `muster`.
pub(crate) const PASSWORD: &str = "yellow-canary-of-the-database";

/// The server refuses to run as root, so root runs it as this user.
const NOBODY: u32 = 65534;

const ACCESS: &str = "host all admin 127.0.0.1/32 trust
host replication admin 127.0.0.1/32 trust
host all all 127.0.0.1/32 scram-sha-256
";

/// A server, which may be stopped.
#[derive(Debug)]
pub(crate) struct Postgres {
    process: Option<Process>,
    programs: PathBuf,
    port: u16,
    /// Not under the build's folder, which another user may be unable to reach.
    dir: TempDir,
}

impl Postgres {
    /// Starts an empty server. Without `fsync`, it survives only kills.
    pub(crate) async fn start(parts: &Parts, fsync: bool) -> Result<Self> {
        let mut server = Self::new(parts.path(Part::Postgres)?)?;
        server
            .run(
                "initdb",
                &[
                    "--no-sync",
                    "--username=admin",
                    "--encoding=UTF8",
                    "--no-locale",
                ],
            )
            .await?;
        server.write("pg_hba.conf", ACCESS)?;
        let settings = format!(
            "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nfsync = {fsync}\n"
        );
        server.write("postgresql.conf", &settings)?;
        let server = server.on_a_free_port().await?;
        let admin = server.connect("postgres").await?;
        admin
            .batch_execute(&format!("CREATE USER muster PASSWORD '{PASSWORD}'"))
            .await?;
        admin
            .batch_execute("CREATE DATABASE muster OWNER muster")
            .await?;
        Ok(server)
    }

    fn new(programs: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        if dir.path().metadata()?.uid() == 0 {
            std::os::unix::fs::chown(dir.path(), Some(NOBODY), Some(NOBODY))?;
        }
        std::fs::write(dir.path().join("password"), format!("{PASSWORD}\n"))?;
        Ok(Self {
            process: None,
            programs: programs.to_owned(),
            port: 0,
            dir,
        })
    }

    /// Copies the server, and starts the copy as a standby that `follows` it or stays behind.
    pub(crate) async fn standby(&self, follows: bool) -> Result<Self> {
        let mut standby = Self::new(&self.programs)?;
        let source = format!("--dbname=postgres://admin@{}", self.address());
        let mut flags = vec![&*source, "--checkpoint=fast", "--no-sync"];
        flags.extend(follows.then_some("--write-recovery-conf"));
        standby.run("pg_basebackup", &flags).await?;
        standby.write("standby.signal", "")?;
        standby.on_a_free_port().await
    }

    /// Returns the program and arguments that run one of the server's programs as its user.
    fn command(&self, program: &str, flags: &[&str]) -> Result<(PathBuf, Vec<OsString>)> {
        let program = self.programs.join(program);
        let mut args: Vec<OsString> = vec!["-D".into(), self.dir.path().join("data").into()];
        args.extend(flags.iter().map(OsString::from));
        if std::fs::metadata("/proc/self")?.uid() != 0 {
            return Ok((program, args));
        }
        let user = [format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")].map(OsString::from);
        let before = user
            .into_iter()
            .chain(["--clear-groups".into(), program.into()]);
        Ok(("setpriv".into(), before.chain(args).collect()))
    }

    async fn run(&mut self, program: &str, flags: &[&str]) -> Result<()> {
        let (command, args) = self.command(program, flags)?;
        let output = Command::new(command)
            .args(args)
            .current_dir("/")
            .output()
            .await?;
        ensure!(output.status.success(), "{program} failed: {output:?}");
        Ok(())
    }

    /// Writes a file of the server's own.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        let (path, owner) = (
            self.dir.path().join("data").join(name),
            self.dir.path().metadata()?,
        );
        std::fs::write(&path, text)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))?;
        Ok(std::os::unix::fs::chown(path, Some(owner.uid()), None)?)
    }

    async fn on_a_free_port(mut self) -> Result<Self> {
        let this = &self;
        let started = on_free_ports(|[port]| async move { Ok((this.spawn(port).await?, port)) });
        let (process, port) = started.await?;
        (self.process, self.port) = (Some(process), port);
        Ok(self)
    }

    async fn spawn(&self, port: u16) -> Result<Process> {
        let (program, args) = self.command("postgres", &["-p", &port.to_string()])?;
        let log = self.dir.path().join("postgres.log");
        let ready = || async move { connect(port, "postgres").await.map(drop) };
        Ok(Process::start("postgres", &program, &args, &log, ready)
            .await?
            .0)
    }

    /// Kills the server, and waits until its connections have ended.
    pub(crate) async fn kill(&mut self) -> Result<()> {
        self.run("pg_ctl", &["stop", "--mode=immediate"]).await?;
        self.process = None;
        Ok(())
    }

    /// Starts the killed server where it was.
    pub(crate) async fn start_again(&mut self) -> Result<()> {
        let started = eventually(LIMIT, "the port to be free", || self.spawn(self.port));
        self.process = Some(started.await?);
        Ok(())
    }

    /// Where it listens.
    pub(crate) fn address(&self) -> SocketAddr {
        ([127, 0, 0, 1], self.port).into()
    }

    /// The file with [`PASSWORD`].
    pub(crate) fn password_file(&self) -> PathBuf {
        self.dir.path().join("password")
    }

    /// Connects as the administrator.
    pub(crate) async fn connect(&self, database: &str) -> Result<Client> {
        connect(self.port, database).await
    }

    /// Runs statements as the administrator, and returns the first value of the last row.
    pub(crate) async fn sql(&self, statements: &str) -> Result<String> {
        let messages = self
            .connect("muster")
            .await?
            .simple_query(statements)
            .await?;
        let value = messages.iter().rev().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0),
            _ => None,
        });
        Ok(value.unwrap_or_default().to_owned())
    }

    /// Waits until a query returns this value.
    pub(crate) async fn returns(&self, query: &str, expected: &str) -> Result<()> {
        eventually(LIMIT, &format!("{query} to return {expected}"), || async {
            let value = self.sql(query).await?;
            ensure!(value == expected, "{value}");
            Ok(())
        })
        .await
    }
}

async fn connect(port: u16, database: &str) -> Result<Client> {
    let url = format!("postgres://admin@127.0.0.1:{port}/{database}");
    let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}
