//! The command line of the repository checks.

use std::error::Error;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use muster_tidy::{CHECKS, Check, Repo, stale_pages};

const USAGE: &str = "\
Usage: muster-tidy [CHECK...]     Run the given checks, or all of them
       muster-tidy generate       Rewrite the generated reference pages

Run it in the repository root. The exit code is 1 if there are findings.

Checks:";

type Outcome = Result<ExitCode, Box<dyn Error>>;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let outcome = match args[..] {
        ["-h" | "--help"] => help(),
        ["generate"] => generate(),
        [] => check(&CHECKS.map(|check| check.name)),
        _ => check(&args),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

fn help() -> Outcome {
    writeln!(io::stdout(), "{USAGE}")?;
    for check in CHECKS {
        writeln!(io::stdout(), "  {:11}{}", check.name, check.rule)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn generate() -> Outcome {
    for page in stale_pages(&load()?)? {
        std::fs::write(page.path, page.text)?;
        writeln!(io::stdout(), "wrote {}", page.path)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn check(names: &[&str]) -> Outcome {
    let repo = load()?;
    let mut code = ExitCode::SUCCESS;
    for name in names {
        let check = Check::named(name).ok_or(format!("unknown check {name:?}, see --help"))?;
        for finding in check.run(&repo) {
            writeln!(io::stdout(), "{finding} [{name}]")?;
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

fn load() -> io::Result<Repo> {
    if !Path::new("Cargo.lock").exists() {
        return Err(io::Error::other("not in the repository root"));
    }
    Repo::load(Path::new("."))
}
