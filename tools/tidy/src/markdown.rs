//! The links and anchors of a Markdown page.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};

use crate::repo::line_at;

#[derive(Default)]
pub(crate) struct Page {
    /// The line and destination of each link and image.
    pub(crate) links: Vec<(usize, String)>,
    pub(crate) anchors: BTreeSet<String>,
}

impl Page {
    pub(crate) fn parse(text: &str) -> Self {
        let mut page = Self::default();
        let mut heading = String::new();
        let options = Options::ENABLE_TABLES | Options::ENABLE_FOOTNOTES;
        for (event, range) in Parser::new_ext(text, options).into_offset_iter() {
            let link = |url: &str| (line_at(text, range.start), url.to_owned());
            match event {
                Event::Start(
                    Tag::Link {
                        dest_url,
                        link_type,
                        ..
                    }
                    | Tag::Image {
                        dest_url,
                        link_type,
                        ..
                    },
                ) if link_type != LinkType::Email => page.links.push(link(&dest_url)),
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.add_heading(&heading),
                Event::Html(html) | Event::InlineHtml(html) => {
                    page.links
                        .extend(attributes(&html, [" href=\"", " src=\""]).map(link));
                    page.anchors
                        .extend(attributes(&html, [" id=\"", " name=\""]).map(str::to_owned));
                }
                _ => {}
            }
        }
        page
    }

    /// Derives the anchor as GitHub and mdBook do. Repeated headings get a number.
    fn add_heading(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

fn attributes<'a>(html: &'a str, prefixes: [&'a str; 2]) -> impl Iterator<Item = &'a str> {
    prefixes
        .into_iter()
        .flat_map(|prefix| html.split(prefix).skip(1))
        .filter_map(|rest| rest.split('"').next())
}
