//! What a user does on the page.

use anyhow::{Result, ensure};

use crate::support::browser::Browser;

/// A string, because the browser returns one.
pub(super) fn count(selector: &str) -> String {
    format!("return String(document.querySelectorAll({selector:?}).length)")
}

/// Waits until the first element of a selector has these texts, and returns all of its text.
pub(crate) async fn is(browser: &Browser, selector: &str, wanted: &[&str]) -> Result<String> {
    let script = format!("return document.querySelector({selector:?})?.innerText ?? null");
    let seen = |text: &str| wanted.iter().all(|part| text.contains(part));
    let what = format!("{wanted:?} at {selector}");
    browser.shows(&what, &script, seen).await
}

/// Waits for an element, and runs a script on it as `it`.
pub(super) async fn with(browser: &Browser, selector: &str, script: &str) -> Result<()> {
    let script = format!(
        "const it = document.querySelector({selector:?}); if (!it) return null; {script}; return ''"
    );
    browser.shows(selector, &script, |_| true).await.map(drop)
}

pub(crate) async fn click(browser: &Browser, selector: &str) -> Result<()> {
    with(browser, selector, "it.focus(); it.click()").await
}

/// Fills in a form, and submits it.
pub(crate) async fn submit(browser: &Browser, form: &str, fields: &[(&str, &str)]) -> Result<()> {
    let set = |(name, value): &(&str, &str)| format!("it.elements[{name:?}].value = {value:?};");
    let script: String = fields.iter().map(set).collect();
    with(browser, form, &(script + "it.requestSubmit()")).await
}

/// Takes pictures in light, dark and narrow, and checks that the page fits and stays small.
pub(super) async fn look_at(browser: &Browser, name: &str) -> Result<()> {
    let mut backgrounds = Vec::new();
    for (width, scheme) in [(390, "dark"), (1280, "dark"), (1280, "light")] {
        browser.resize(width, 1500).await?;
        browser.prefers(scheme).await?;
        let wide = "return String(document.documentElement.scrollWidth > innerWidth)";
        let what = format!("{name} within {width} pixels");
        browser.shows(&what, wide, |it| it == "false").await?;
        let background = "return getComputedStyle(document.body).backgroundColor";
        backgrounds.push(browser.run(background).await?);
        let picture = format!("dashboard-{name}-{width}-{scheme}");
        ensure!(browser.screenshot(&picture).await? > 10_000, "{picture}");
    }
    ensure!(backgrounds[1] != backgrounds[2], "{backgrounds:?}");
    let nodes: usize = browser.shows("all", &count("*"), |_| true).await?.parse()?;
    ensure!(nodes < 6_000, "{nodes} elements in {name}");
    Ok(())
}

pub(super) async fn has_no_complaints(browser: &Browser) -> Result<()> {
    let evil = browser.run(&count("#evil")).await?;
    ensure!(evil == "0", "a value has become a part of the page");
    let complaints = browser.complaints().await?;
    ensure!(complaints.is_empty(), "{complaints:#?}");
    Ok(())
}
