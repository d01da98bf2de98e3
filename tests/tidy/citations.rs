//! References to documents. Sections that comments cite and files to which documents link must exist.

use std::collections::BTreeSet;

/// Documents below `docs/` that comments cite by file name and section, as in "design.md 2".
pub const CITED: [&str; 5] =
    ["edge.md", "gateway.md", "design.md", "device-protocols.md", "service-protocols.md"];

/// The numbers of all headings, and the names of rules at the start of table rows (`E1`).
pub fn sections(markdown: &str) -> BTreeSet<String> {
    let named = |line: &str| {
        let text = line.strip_prefix("| E").map(|rule| format!("E{rule}"));
        let text = text.or_else(|| line.starts_with('#').then(|| line.replace('#', "")))?;
        let name = text.split_whitespace().next()?.trim_end_matches('.').to_owned();
        is_section(&name).then_some(name)
    };
    markdown.lines().filter_map(named).collect()
}

/// All sections that `text` cites, with the line and the document.
pub fn cited(text: &str) -> Vec<(usize, &'static str, String)> {
    let mut found = Vec::new();
    for document in CITED {
        for (at, _) in text.match_indices(document) {
            let line = text[..at].matches('\n').count() + 1;
            let sections = listed(&text[at + document.len()..]);
            found.extend(sections.into_iter().map(|section| (line, document, section)));
        }
    }
    found
}

/// The sections after the name of a document: `2.7`, `2.7, 2.9`, `2.7 to 2.9`. They can continue on the next line.
fn listed(after: &str) -> Vec<String> {
    let mut sections = Vec::new();
    for word in after.split_whitespace() {
        if ["///", "//!", "//", "#", "*", "and", "to", "section"].contains(&word) {
            continue;
        }
        let section = word.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        if !is_section(section) {
            break;
        }
        sections.push(section.to_owned());
        // A closing bracket or full stop ends the list.
        if !["", ","].contains(&&word[section.len()..]) {
            break;
        }
    }
    sections
}

fn is_section(text: &str) -> bool {
    let number = text.strip_prefix('E').unwrap_or(text);
    number.starts_with(|c: char| c.is_ascii_digit())
        && number.chars().all(|c| c.is_ascii_digit() || c == '.')
}

/// All files to which a Markdown document links, relative to its folder, with the line of the link.
pub fn linked(markdown: &str) -> Vec<(usize, &str)> {
    let mut found = Vec::new();
    for (number, line) in markdown.lines().enumerate() {
        for link in line.split("](").skip(1) {
            let target = link.split([')', '#']).next().unwrap_or_default();
            if !target.is_empty() && !target.contains(':') {
                found.push((number + 1, target));
            }
        }
    }
    found
}

#[test]
fn headings_and_rule_names_are_sections() {
    let found = sections(
        "# Title\n## 2. Two\n### 2.11 Twin\n| E12 | settle |\n| 3 | no heading |\n2.12 text",
    );
    assert!(found.iter().eq(["2", "2.11", "E12"]), "{found:?}");
}

#[test]
fn all_sections_of_a_list_are_found() {
    for (text, expected) in [
        ("(device-protocols.md 2.11).", vec!["2.11"]),
        ("service-protocols.md 3.1, E1 to\n/// E13), RFC 9110 2.2", vec!["3.1", "E1", "E13"]),
        ("design.md 10, invariants 3 and 6", vec!["10"]),
        ("device-protocols.md section 2. Read 3", vec!["2"]),
        ("see device-protocols.md) 2", vec![]),
    ] {
        let found: Vec<String> = cited(text).into_iter().map(|(_, _, section)| section).collect();
        assert_eq!(found, expected, "{text}");
    }
    assert_eq!(cited("\ndesign.md 2"), [(2, "design.md", "2".to_owned())]);
}

#[test]
fn links_to_files_are_found_and_other_links_are_ignored() {
    let text = "[a](A.md), [b](../B.md#part)\n[c](#part) [d](https://example.net/d.md)";
    assert_eq!(linked(text), [(1, "A.md"), (1, "../B.md")]);
}
