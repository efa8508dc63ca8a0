//! Gets the manifests of an application: from the user's `helm` or `kubectl`, or from its files.
//!
//! A file chooses none of their flags. Its values follow a `=` or a `--`, so none can become one.

use std::ffi::OsString;
use std::path::{Path, absolute};
use std::process::{Command, Stdio};

use muster_ctl::error::CommandError;
use muster_ctl::input::{self, APPLICATION_FILE};
use muster_ctl::print;
use muster_yaml::documents::Document;

use super::application::Application;
use super::keys::HelmKeys;

/// The names that Kustomize looks for.
const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

/// Returns the manifests. `namespace` is that of the objects in the clusters.
pub(super) fn render(
    application: &Application,
    namespace: &str,
) -> Result<Vec<Document>, CommandError> {
    let Application { folder, keys, .. } = application;
    let has = |file: &str| keys.files.files.is_empty() && folder.join(file).exists();
    let has_chart = keys.helm.chart.is_some() || has("Chart.yaml");
    match (has_chart, KUSTOMIZATIONS.into_iter().any(has)) {
        (true, true) => Err(CommandError::usage(
            "it has a chart and a kustomization, and can have only one",
        )),
        (true, false) => run(
            folder,
            "helm",
            "template",
            &helm_arguments(application, namespace)?,
        ),
        (false, _) if keys.helm != HelmKeys::default() => Err(CommandError::usage(
            "values, repo, version and kube-version need a chart",
        )),
        (false, true) => run(
            folder,
            "kubectl",
            "kustomize",
            &[application.real_folder.clone().into()],
        ),
        (false, false) if keys.files.files.is_empty() && is_bare(folder) => {
            Err(CommandError::usage(
                "no objects found; if its last application is gone, delete its muster.yaml too",
            ))
        }
        (false, false) => {
            let own = [folder.clone()];
            let paths = Some(&keys.files.files[..]).filter(|it| !it.is_empty());
            let is_skipped = |file: &Path| {
                let mut overrides = application.overrides.iter();
                file.ends_with(APPLICATION_FILE)
                    || overrides.any(|it| file.canonicalize().is_ok_and(|file| file == *it))
            };
            input::read_except(paths.unwrap_or(&own), keys.files.recursive, &is_skipped)
                .map_err(CommandError::usage)
        }
    }
}

/// Returns whether a folder has nothing but its `muster.yaml`.
fn is_bare(folder: &Path) -> bool {
    std::fs::read_dir(folder).is_ok_and(|all| all.count() == 1)
}

pub(super) fn helm_arguments(
    application: &Application,
    namespace: &str,
) -> Result<Vec<OsString>, CommandError> {
    let helm = &application.keys.helm;
    let mut all = vec![
        "--include-crds".into(),
        format!("--namespace={namespace}").into(),
    ];
    let texts = [
        ("repo", &helm.repo),
        ("version", &helm.version),
        ("kube-version", &helm.kube_version),
    ];
    for (flag, value) in texts {
        all.extend(
            value
                .iter()
                .map(|it| OsString::from(format!("--{flag}={it}"))),
        );
    }
    for file in &helm.values {
        let file = absolute(file).map_err(CommandError::usage)?;
        // Helm splits the flag at commas, and takes each piece for a file or a URL.
        if file.as_os_str().as_encoded_bytes().contains(&b',') {
            let file = file.display();
            return Err(CommandError::usage(format_args!(
                "values: Helm takes no comma in {file}"
            )));
        }
        all.push(OsString::from_iter([
            "--values=".as_ref(),
            file.as_os_str(),
        ]));
    }
    let chart = match &helm.chart {
        Some(chart) => chart.into(),
        None => application.real_folder.clone().into(),
    };
    all.extend(["--".into(), application.name.clone().into(), chart]);
    Ok(all)
}

fn run(
    folder: &Path,
    program: &str,
    verb: &str,
    arguments: &[OsString],
) -> Result<Vec<Document>, CommandError> {
    let mut command = Command::new(program);
    let output = command
        .arg(verb)
        .args(arguments)
        .stdin(Stdio::null())
        .output();
    let output = output
        .map_err(|error| CommandError::usage(format_args!("failed to run {program}: {error}")))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let (said, status) = (said.trim(), output.status);
    if !status.success() {
        return Err(CommandError::usage(format_args!(
            "{program} {verb} ended with {status}: {said}"
        )));
    } else if !said.is_empty() {
        print::note(format_args!(
            "{}: {program} {verb}: {said}",
            folder.display()
        ));
    }
    let renderer = format!("{program} {verb} of {}", folder.display());
    input::read_output(&renderer, &output.stdout).map_err(CommandError::usage)
}
