//! Tests of failures and their messages.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;
use std::time::Duration;

use muster_gitfiles::{Branch, Credentials, GitError, GitErrorKind, Retry};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;

use crate::http_server::HttpServer;
use crate::lab::{Lab, TRANSPORTS, Transport, count, git, ls, noise, path, set, tip};
use crate::servers::Listener;

fn fails(branch: &Branch) -> GitError {
    branch
        .commit(&[set("a", "1")], "x")
        .expect_err("a commit that fails")
}

fn basic(user: &str, password: &str) -> Credentials {
    Credentials::Basic {
        user: user.to_owned(),
        password: password.to_owned(),
    }
}

#[test]
fn a_wrong_password_is_reported_but_never_shown() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    lab.http.require_login("ann", "right");
    for credentials in [Credentials::None, basic("ann", "wr0ng")] {
        let mut config = lab.config(Transport::Http, "r.git", "main");
        config.credentials = credentials;
        let shown = format!("{config:?}");
        let branch = Branch::open(config).unwrap();
        let error = fails(&branch);
        assert!(
            matches!(error.kind, GitErrorKind::AuthenticationFailed { .. }),
            "{error}"
        );
        assert_eq!(error.retry(), Retry::Never);
        let text = format!("{error} {error:?} {branch:?} {shown}");
        assert!(
            text.contains(&lab.url(Transport::Http, "r.git")) && text.contains("main"),
            "{text}"
        );
        assert!(!text.contains("wr0ng") && !text.contains("YW5u"), "{text}");
        assert!(branch.files().is_err());
    }
    assert_eq!(tip(&bare, "main"), None);
    let mut config = lab.config(Transport::Http, "r.git", "main");
    config.credentials = basic("ann", "right");
    Branch::open(config)
        .unwrap()
        .commit(&[set("a", "1")], "x")
        .unwrap();
    assert_eq!(ls(&bare, "main"), ["a"]);
}

#[test]
fn a_password_in_the_url_is_refused_and_not_shown() {
    let Some(lab) = Lab::new() else { return };
    let mut config = lab.config(Transport::Http, "r.git", "main");
    config.url = config.url.replace("http://", "http://ann:secret@");
    let error = Branch::open(config).unwrap_err();
    let text = format!("{error} {error:?}");
    assert!(
        text.contains("url cannot be used") && !text.contains("secret"),
        "{text}"
    );
}

#[test]
fn read_only_access_is_reported() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    git(&bare, &["config", "http.receivepack", "false"]);
    let error = fails(&lab.open(Transport::Http, "r.git"));
    assert!(
        matches!(error.kind, GitErrorKind::AuthenticationFailed { .. }),
        "{error}"
    );
    git(&bare, &["config", "daemon.receivepack", "false"]);
    let error = fails(&lab.open(Transport::Daemon, "r.git"));
    assert!(
        matches!(error.kind, GitErrorKind::NotARepository { .. }),
        "{error}"
    );
}

#[test]
fn an_unreachable_host_is_reported() {
    let Some(lab) = Lab::new() else { return };
    // Bind and release a port, so that nothing listens on it.
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    for scheme in ["http", "https", "git"] {
        let mut config = lab.config(Transport::Http, "r.git", "main");
        config.url = format!("{scheme}://127.0.0.1:{port}/r.git");
        if scheme == "https" {
            config.authorities = Some(certificate(&lab).1);
        }
        let error = fails(&Branch::open(config).unwrap());
        assert!(
            matches!(error.kind, GitErrorKind::HostNotReachable { .. }),
            "{error}"
        );
        assert_eq!(error.retry(), Retry::Backoff);
        assert!(
            error.to_string().contains(&format!("127.0.0.1:{port}")),
            "{error}"
        );
    }
}

#[test]
fn a_missing_repository_is_reported() {
    let Some(lab) = Lab::new() else { return };
    for transport in TRANSPORTS {
        let error = fails(&lab.open(transport, "none.git"));
        assert!(
            matches!(error.kind, GitErrorKind::NotARepository { .. }),
            "{transport:?}: {error}"
        );
        assert!(error.to_string().contains("none.git"), "{error}");
    }
    // A plain web server, one with the dumb protocol, and a login page.
    let ok = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 4\r\n";
    for answer in [
        format!("{ok}\r\n<htm"),
        format!("{ok}content-type: text/plain\r\n\r\n<htm"),
        format!("{ok}content-type: application/x-git-upload-pack-advertisement\r\n\r\n0000"),
        "HTTP/1.1 302 Found\r\nlocation: /login\r\n\r\n".to_owned(),
        "HTTP/1.1 410 Gone\r\n\r\n".to_owned(),
    ] {
        lab.http.intercept(move |_, _| Some(answer.clone()));
        let error = fails(&lab.open(Transport::Http, "r.git"));
        assert!(
            matches!(error.kind, GitErrorKind::NotARepository { .. }),
            "{error}"
        );
    }
}

#[test]
fn other_responses_are_classified() {
    let Some(lab) = Lab::new() else { return };
    for (answer, is_transient, part) in [
        ("HTTP/1.1 503 Busy\r\n\r\n", true, "503"),
        ("HTTP/1.1 429 Slow\r\n\r\n", true, "429"),
        ("HTTP/1.1 418 Teapot\r\n\r\n", false, "418"),
        ("HTTP/1.1 302 Found\r\n\r\n", false, "redirect to nowhere"),
        ("", true, "connection broke"),
        (
            "HTTP/1.1 200 OK\r\ncontent-type: application/x-git-upload-pack-advertisement\r\n\
             content-length: 100\r\n\r\n001e# service=git-upload-pack\n",
            true,
            "connection broke",
        ),
    ] {
        lab.http.intercept(move |_, _| Some(answer.to_owned()));
        let error = fails(&lab.open(Transport::Http, "r.git"));
        assert_eq!(error.retry() == Retry::Backoff, is_transient, "{error}");
        assert!(error.to_string().contains(part), "{error}");
    }
    let around = "HTTP/1.1 302 Found\r\nlocation: /r.git/info/refs?service=git-upload-pack\r\n\r\n";
    lab.http.intercept(move |_, _| Some(around.to_owned()));
    let error = fails(&lab.open(Transport::Http, "r.git"));
    assert!(error.to_string().contains("redirects"), "{error}");
}

#[test]
fn redirects_are_followed_without_credentials_for_another_host() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    let port = lab.http.port();
    let front = HttpServer::start(lab.root(), None);
    front.intercept(move |_, target| {
        Some(format!(
            "HTTP/1.1 307 Moved\r\nlocation: http://127.0.0.1:{port}{target}\r\n\r\n"
        ))
    });
    let mut config = lab.config(Transport::Http, "r.git", "main");
    config.url = format!("http://127.0.0.1:{}/r.git", front.port());
    config.credentials = basic("ann", "secret");
    Branch::open(config)
        .unwrap()
        .commit(&[set("a", "1")], "x")
        .unwrap();
    assert_eq!(ls(&bare, "main"), ["a"]);
    assert!(front.shown().iter().all(Option::is_some));
    assert!(!lab.http.shown().is_empty());
    assert!(lab.http.shown().iter().all(Option::is_none));

    // Redirects within a host keep the credentials.
    lab.bare("moved.git");
    lab.http.intercept(|method, target| {
        (method == "GET" && target.starts_with("/old")).then(|| {
            let target = target.replace("/old", "/moved.git");
            format!("HTTP/1.1 301 Moved\r\nlocation: {target}\r\n\r\n")
        })
    });
    lab.http.require_login("ann", "secret");
    let mut config = lab.config(Transport::Http, "old", "main");
    config.credentials = basic("ann", "secret");
    Branch::open(config)
        .unwrap()
        .commit(&[set("b", "1")], "x")
        .unwrap();
    assert_eq!(ls(&lab.root().join("moved.git"), "main"), ["b"]);
}

#[test]
fn a_stalled_server_times_out() {
    let Some(lab) = Lab::new() else { return };
    let (keep, kept) = std::sync::mpsc::channel();
    let silent = Listener::open(move |stream| keep.send(stream).unwrap());
    for (scheme, stall, conversation) in [
        ("git", 50, 60_000),
        ("git", 60_000, 50),
        ("http", 60_000, 50),
    ] {
        let mut config = lab.config(Transport::Http, "r.git", "main");
        config.url = format!("{scheme}://127.0.0.1:{}/r.git", silent.port());
        config.limits.stall = Duration::from_millis(stall);
        config.limits.conversation = Duration::from_millis(conversation);
        let error = fails(&Branch::open(config).unwrap());
        assert!(matches!(error.kind, GitErrorKind::Broken { .. }), "{error}");
        assert_eq!(error.retry(), Retry::Backoff);
    }
    drop(silent);
    assert_eq!(kept.try_iter().count(), 3);
}

#[test]
fn a_hook_rejection_is_reported_with_its_reason() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    let hook = bare.join("hooks/pre-receive");
    fs::write(&hook, "#!/bin/sh\nexit 1\n").unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    for transport in [Transport::Daemon, Transport::Http] {
        let branch = lab.open(transport, "r.git");
        let error = fails(&branch);
        assert!(
            matches!(error.kind, GitErrorKind::Refused { .. }),
            "{error}"
        );
        assert!(
            error.to_string().contains("pre-receive hook declined"),
            "{error}"
        );
        assert_eq!(error.retry(), Retry::Never);
        assert_eq!(tip(&bare, "main"), None);
    }
    let branch = lab.open(Transport::Http, "r.git");
    fails(&branch);
    fs::remove_file(&hook).unwrap();
    branch.commit(&[set("a", "1")], "x").unwrap();
    assert_eq!(count(&bare, "main"), 1);
}

#[test]
fn damaged_objects_are_reported() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    lab.other_pushes(&bare, "main", &[("a", "0")]);
    let tree = git(&bare, &["rev-parse", "main^{tree}"]);
    let object = bare.join("objects").join(&tree[..2]).join(&tree[2..]);
    fs::set_permissions(&object, fs::Permissions::from_mode(0o644)).unwrap();
    fs::write(&object, b"garbage").unwrap();
    let error = fails(&lab.open(Transport::Path, "r.git"));
    assert!(
        matches!(error.kind, GitErrorKind::Damaged { .. }),
        "{error}"
    );
    assert!(error.to_string().contains(&tree), "{error}");
    for transport in [Transport::Daemon, Transport::Http] {
        // The server notices by itself, and cannot send it.
        let error = fails(&lab.open(transport, "r.git"));
        let is_reported = matches!(
            error.kind,
            GitErrorKind::Broken { .. } | GitErrorKind::Protocol { .. }
        );
        assert!(is_reported, "{transport:?}: {error}");
    }
    fs::remove_file(&object).unwrap();
    let error = fails(&lab.open(Transport::Path, "r.git"));
    assert!(error.to_string().contains("is missing"), "{error}");
}

#[test]
fn a_repository_with_another_hash_is_not_supported() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.root().join("sha256.git");
    let format = "--object-format=sha256";
    let init = ["init", "-q", "--bare", format, bare.to_str().unwrap()];
    git(lab.folder.path(), &init);
    git(&bare, &["config", "http.receivepack", "true"]);
    for transport in TRANSPORTS {
        let error = fails(&lab.open(transport, "sha256.git"));
        assert!(
            matches!(error.kind, GitErrorKind::Unsupported { .. }),
            "{transport:?}: {error}"
        );
        assert!(error.to_string().contains("sha256"), "{error}");
    }
}

#[test]
fn size_limits_are_enforced() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    let noise = noise();
    lab.other_pushes(&bare, "main", &[("large", &noise)]);
    for transport in [Transport::Daemon, Transport::Http] {
        let mut config = lab.config(transport, "r.git", "main");
        config.limits.fetch_bytes = 100_000;
        let error = fails(&Branch::open(config).unwrap());
        assert!(
            matches!(error.kind, GitErrorKind::TooLarge { limit: 100_000, .. }),
            "{error}"
        );
    }
    let mut config = lab.config(Transport::Path, "r.git", "main");
    config.limits.object_bytes = 100_000;
    let branch = Branch::open(config).unwrap();
    assert!(branch.read(&path("large")).is_err());
    // Writing another file does not need to read it.
    branch.commit(&[set("a", "1")], "x").unwrap();
    assert_eq!(ls(&bare, "main"), ["a", "large"]);
}

/// Certificate and key of 127.0.0.1, and the file of the certificate.
fn certificate(lab: &Lab) -> (rcgen::CertifiedKey<rcgen::KeyPair>, std::path::PathBuf) {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let path = lab.folder.path().join("ca.pem");
    fs::write(&path, made.cert.pem()).unwrap();
    (made, path)
}

#[test]
fn tls_needs_an_authority_that_is_trusted() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    let (made, path) = certificate(&lab);
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![made.cert.der().clone()], key)
        .unwrap();
    let server = HttpServer::start(lab.root(), Some(Arc::new(tls)));
    let mut config = lab.config(Transport::Http, "r.git", "main");
    config.url = format!("https://127.0.0.1:{}/r.git", server.port());
    config.authorities = Some(path);
    let mut other = config.clone();
    Branch::open(config)
        .unwrap()
        .commit(&[set("a", "1")], "x")
        .unwrap();
    assert_eq!(ls(&bare, "main"), ["a"]);

    let stranger = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let path = lab.folder.path().join("other.pem");
    fs::write(&path, stranger.cert.pem()).unwrap();
    other.authorities = Some(path);
    let error = fails(&Branch::open(other.clone()).unwrap());
    assert!(
        matches!(error.kind, GitErrorKind::HostNotReachable { .. }),
        "{error}"
    );
    assert!(error.to_string().contains("TLS"), "{error}");
    other.authorities = Some(lab.folder.path().join("none.pem"));
    let error = fails(&Branch::open(other).unwrap());
    assert!(
        error.to_string().contains("authorities cannot be used"),
        "{error}"
    );
}

#[test]
fn an_answer_that_ends_early_leaves_nothing_half_done() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    lab.other_pushes(&bare, "main", &[("large", &noise())]);
    let branch = lab.open(Transport::Http, "r.git");
    lab.http.cut(Some(("POST /r.git/git-upload-pack", 10_000)));
    let error = fails(&branch);
    assert!(matches!(error.kind, GitErrorKind::Broken { .. }), "{error}");
    assert_eq!(error.retry(), Retry::Backoff);
    lab.http.cut(None);
    assert_eq!(branch.files().unwrap(), [path("large")]);

    // The push succeeds but its reply is lost. The retry finds nothing to change.
    lab.http.cut(Some(("POST /r.git/git-receive-pack", 0)));
    let error = fails(&branch);
    assert!(matches!(error.kind, GitErrorKind::Broken { .. }), "{error}");
    lab.http.cut(None);
    assert_eq!(ls(&bare, "main"), ["a", "large"]);
    let again = branch.commit(&[set("a", "1")], "x").unwrap();
    assert_eq!((again.changed, again.pushed), (0, false));
    assert_eq!(count(&bare, "main"), 2);
}

#[test]
fn an_oversized_file_list_is_rejected() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    lab.other_pushes(&bare, "main", &[("a/b/c/d", "1"), ("a/b/c/e", "2")]);
    let mut config = lab.config(Transport::Path, "r.git", "main");
    // More than any object here has, and less than all paths.
    config.limits.object_bytes = 250;
    let branch = Branch::open(config.clone()).unwrap();
    assert_eq!(branch.files().unwrap().len(), 2);
    let many: Vec<String> = (0..5).map(|n| format!("{}/{n}", "x".repeat(60))).collect();
    let many: Vec<(&str, &str)> = many.iter().map(|at| (at.as_str(), "1")).collect();
    lab.other_pushes(&bare, "main", &many);
    let error = branch.files().unwrap_err();
    assert!(
        error
            .to_string()
            .contains("the list of files is larger than 250 bytes"),
        "{error}"
    );
}

#[test]
fn a_replaced_password_file_is_used_at_once() {
    let Some(lab) = Lab::new() else { return };
    let (bare, file) = (lab.bare("r.git"), lab.root().join("token"));
    let mut config = lab.config(Transport::Http, "r.git", "main");
    config.credentials = basic("ann", "first");
    let branch = Branch::open(config)
        .unwrap()
        .with_password_file(Some(file.clone()));
    lab.http.require_login("ann", "second");
    fails(&branch);
    fs::write(file, "second\r\n").unwrap();
    branch.commit(&[set("a", "1")], "x").unwrap();
    assert_eq!(ls(&bare, "main"), ["a"]);
}

#[test]
fn an_unexpected_status_is_shown_with_the_start_of_its_body() {
    let Some(lab) = Lab::new() else { return };
    lab.bare("r.git");
    let response = format!(
        "HTTP/1.1 400 Bad Request\r\n\r\nTF401041:\nno {}",
        "x".repeat(999)
    );
    lab.http.intercept(move |_, _| Some(response.clone()));
    let text = fails(&lab.open(Transport::Http, "r.git")).to_string();
    assert!(
        text.contains("400 Bad Request: TF401041: no x") && text.len() < 400,
        "{text}"
    );
}

#[test]
fn a_message_alone_is_pushed_on_every_transport() {
    let Some(lab) = Lab::new() else { return };
    let bare = lab.bare("r.git");
    for transport in TRANSPORTS {
        lab.open(transport, "r.git").commit_message("x").unwrap();
    }
    assert_eq!((count(&bare, "main"), ls(&bare, "main").len()), (3, 0));
}
