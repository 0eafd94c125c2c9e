//! Checks that every relative link in the Markdown files leads to a tracked file or directory, and to a heading if it
//! has an anchor, and that the manual's table of contents lists every page.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The directory of the manual's pages.
const MANUAL: &str = "docs";
/// The manual's table of contents. mdBook skips a page that it does not list.
const SUMMARY: &str = "docs/SUMMARY.md";

/// The links and headings of a Markdown file.
#[derive(Debug, Default)]
pub struct Page {
    /// The line number and the destination of each relative link and image.
    links: Vec<(usize, String)>,
    /// The anchors that Git hosts and mdBook derive from the headings.
    anchors: BTreeSet<String>,
}

impl Page {
    /// Parses Markdown with tables. Text in code spans and code blocks contains no links.
    pub fn parse(text: &str) -> Page {
        let mut page = Page::default();
        // The text since the start of the last heading.
        let mut heading = String::new();
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if is_relative(&dest_url) =>
                {
                    let line = text[..range.start].matches('\n').count() + 1;
                    page.links.push((line, dest_url.into_string()));
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(words) | Event::Code(words) => heading.push_str(&words),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&heading),
                _ => {}
            }
        }
        page
    }

    /// Adds a heading's anchor. Repeated headings get the suffixes `-1`, `-2` and so on.
    fn add_anchor(&mut self, heading: &str) {
        let mut base = heading.to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let mut anchor = base.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
}

/// Returns a problem for each broken link, and for each page of the manual that is not in its table of contents.
///
/// `files` are all tracked files, and `pages` the Markdown files among them, by their paths from the root.
pub fn check(files: &[PathBuf], pages: &BTreeMap<PathBuf, Page>) -> Vec<String> {
    let existing: BTreeSet<&Path> = files.iter().flat_map(|file| file.ancestors()).collect();
    let summary = Path::new(SUMMARY);
    let mut listed = BTreeSet::from([summary.to_path_buf()]);
    let mut problems = Vec::new();
    for (path, page) in pages {
        for (line, link) in &page.links {
            let place = format!("{}:{line}", path.display());
            let (file, anchor) = link.split_once('#').unwrap_or((link.as_str(), ""));
            let Some(target) = resolve(path, file).filter(|target| existing.contains(target.as_path()))
            else {
                problems.push(format!("{place}: the link {link} leads to no tracked file"));
                continue;
            };
            if !anchor.is_empty() && pages.get(&target).is_some_and(|page| !page.anchors.contains(anchor)) {
                problems.push(format!("{place}: the link {link} leads to no heading"));
            }
            if path.as_path() == summary {
                listed.insert(target);
            }
        }
    }
    let unlisted = pages.keys().filter(|path| path.starts_with(MANUAL) && !listed.contains(path.as_path()));
    problems.extend(unlisted.map(|path| format!("{}: add this page to {SUMMARY}", path.display())));
    problems
}

/// Returns whether a destination is neither a URL with a scheme nor an e-mail address.
fn is_relative(destination: &str) -> bool {
    !destination.contains([':', '@'])
}

/// Returns the path from the root of the file that `page` links to, or `None` if it is outside the checkout.
fn resolve(page: &Path, file: &str) -> Option<PathBuf> {
    if file.is_empty() {
        return Some(page.to_path_buf());
    }
    let mut target = page.parent()?.to_path_buf();
    for component in Path::new(file).components() {
        match component {
            Component::Normal(name) => target.push(name),
            Component::CurDir => {}
            Component::ParentDir => target = target.parent()?.to_path_buf(),
            Component::RootDir | Component::Prefix(_) => return None,
        }
    }
    Some(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a checkout with these pages and one source file.
    fn problems(texts: &[(&str, &str)]) -> Vec<String> {
        let pages: BTreeMap<PathBuf, Page> =
            texts.iter().map(|&(path, text)| (PathBuf::from(path), Page::parse(text))).collect();
        let files: Vec<PathBuf> = pages.keys().cloned().chain([PathBuf::from("src/lib.rs")]).collect();
        check(&files, &pages)
    }

    #[test]
    fn links_to_files_directories_and_headings_are_accepted() {
        let links = "# Top\n[a](../b.md#usage) [b](./a.md) [c](../src/) [d](../src/lib.rs#L1) [e](#top)";
        assert_eq!(problems(&[("x/a.md", links), ("b.md", "## Usage")]), Vec::<String>::new());
    }

    #[test]
    fn missing_files_and_headings_are_reported_with_their_lines() {
        let links = "![a](a.svg)\n\n| A |\n|---|\n| [b](b.md#other) |\n\n[c]\n\n[c]: #usage";
        assert_eq!(
            problems(&[("a.md", links), ("b.md", "## Usage")]),
            [
                "a.md:1: the link a.svg leads to no tracked file",
                "a.md:5: the link b.md#other leads to no heading",
                "a.md:7: the link #usage leads to no heading",
            ]
        );
    }

    #[test]
    fn links_that_leave_the_checkout_are_reported() {
        assert_eq!(problems(&[("a.md", "[a](../a.md) [b](/a.md)")]).len(), 2);
    }

    #[test]
    fn urls_and_code_are_skipped() {
        let text = "[a](https://example.com/a) <a@example.com> `[b](b)`\n\n```sh\n# [c](c)\n```\n";
        let page = Page::parse(text);
        assert!(page.links.is_empty() && page.anchors.is_empty(), "{page:?}");
    }

    #[test]
    fn anchors_drop_punctuation_and_number_repeated_headings() {
        let page = Page::parse("# 1. Kafka's `log.dirs`\ntext\n## Read-only a_b\n## Use\n## Use\n## Use");
        assert_eq!(
            Vec::from_iter(page.anchors),
            ["1-kafkas-logdirs", "read-only-a_b", "use", "use-1", "use-2"]
        );
    }

    #[test]
    fn page_of_the_manual_is_reported_unless_the_summary_lists_it() {
        let pages =
            [(SUMMARY, "- [A](a.md)"), ("docs/a.md", "[B](x/b.md)"), ("docs/x/b.md", ""), ("c.md", "")];
        assert_eq!(problems(&pages), ["docs/x/b.md: add this page to docs/SUMMARY.md"]);
    }
}
