use super::*;
use crate::output::join_ids;

/// Converts an access list for the users `a` and `b`. `;` separates lines, and also rules.
fn check(table: &[(&str, &str, &[usize])]) {
    for (text, expected, reported) in table {
        let (lines, mut problems) = (text.replace(';', "\n"), BTreeSet::new());
        let list = AclFile::parse(&lines).unwrap().convert(&["a", "b"].into(), "g", &mut problems);
        list.check().unwrap();
        let rules = list.rules.iter().map(|rule| {
            let access = match rule.allow.as_slice() {
                SUBSCRIBE => "r",
                PUBLISH => "w",
                _ => "rw",
            };
            format!("{} {access} {}", rule.who, rule.topics.join(","))
        });
        assert_eq!(join_ids(rules, ";"), *expected, "{text}");
        assert_eq!(line_numbers(&problems), *reported, "{text}");
    }
}

fn line_numbers(problems: &BTreeSet<Problem>) -> Vec<usize> {
    problems.iter().map(|problem| problem.line).collect()
}

#[test]
fn topics_and_patterns_become_rules() {
    check(&[
        (DEFAULT_ACL, "group:g rw #", &[]),
        ("# nothing;", "", &[]),
        ("user a;topic x;topic readwrite y/#;topic x", "account:a rw x,y/#", &[]),
        (
            "user a\r; topic  read  x y \r;user b;topic write +",
            "account:a r x y;account:b w +",
            &[],
        ),
        ("user a;topic read", "account:a rw read", &[]),
        ("user a;topic %u/%c", "account:a rw %u/%c", &[]),
        ("user a;pattern read %u/%c", "group:g r {userName}/{clientId}", &[]),
        ("pattern x-%u/#", "account:a rw x-a/#;account:b rw x-b/#", &[]),
    ]);
}

#[test]
fn lines_without_an_equivalent_are_reported() {
    check(&[
        ("topic #;user a;topic x", "account:a rw x", &[1]),
        ("user a;user unknown;topic #", "", &[3]),
        ("user a;topic {clientId};pattern {userName}", "", &[2, 3]),
        ("user a;topic $SYS/#;pattern devices/%u", "", &[2, 3]),
        ("pattern x-%c;pattern %u%c", "", &[1, 2]),
    ]);
}

#[test]
fn denied_topics_are_never_granted() {
    check(&[
        ("user a;topic x/#;topic y;topic deny x/1", "account:a rw y", &[2]),
        ("user a;topic x;user b;topic x;user a;topic deny x", "account:b rw x", &[2]),
        ("pattern x/#;user a;topic deny x/1", "account:b rw x/#", &[1]),
        ("pattern %u/#;user a;topic deny b/1", "group:g rw {userName}/#", &[]),
        ("pattern %u/#;pattern deny %u/1", "", &[1, 1]),
        ("pattern x-a;pattern deny x-%u", "account:b rw x-a", &[1]),
        ("pattern deny #;user a;topic x", "account:a rw x", &[]),
        ("topic deny #;pattern x", "group:g rw x", &[]),
    ]);
}

#[test]
fn filters_overlap_if_a_topic_can_match_both() {
    for (allowed, denied, expected) in [
        ("x", "x/#", true),
        ("x/#", "x", true),
        ("x/+", "+/y", true),
        ("x/+", "x/", true),
        ("x/+", "x", false),
        ("x", "x/+", false),
        ("x/y", "x/z", false),
        ("#", "$SYS/#", false),
        ("x/{clientId}", "x/y", true),
        ("x/y/z", "{clientId}/z", true),
        ("{clientId}/y", "{clientId}/y", true),
        ("{clientId}/y", "{clientId}/z", false),
    ] {
        assert_eq!(overlaps(allowed, denied), expected, "{allowed} {denied}");
    }
}

#[test]
fn an_invalid_line_rejects_the_access_list() {
    for line in ["usr b", "user", "topic", "topic Deny x", "topic deny x#", "topic deny\tx"] {
        let problem = AclFile::parse(&format!("user a\n{line}")).err();
        assert_eq!(problem.map(|problem| problem.line), Some(2), "{line}");
    }
}

#[test]
fn a_password_file_has_either_hashes_or_plain_text() {
    let hash = format!("$7$101$c2FsdA==${}==", "A".repeat(86));
    let table: &[(&str, &str, &[usize])] = &[
        ("#c:x;;a:HASH\r;b : HASH", "a hashed;b hashed", &[]),
        ("a:secret;b:x y:z", "a secret;b x y:z", &[]),
        ("a:HASH;b:secret;c:!HASH;d:*", "a hashed", &[2, 3, 4]),
        ("a:$2y$10$secret", "", &[1]),
        ("secret;a:;:secret;a/b:secret", "", &[1, 2, 3, 4]),
        ("a:x;b:y;a:secret", "b y", &[3]),
    ];
    for (text, expected, reported) in table {
        let (lines, mut problems) =
            (text.replace(';', "\n").replace("HASH", &hash), BTreeSet::new());
        let users = read_users(&lines, &mut problems).into_iter().map(|(name, user)| {
            format!("{name} {}", if user.is_hashed { "hashed" } else { user.password })
        });
        assert_eq!(join_ids(users, ";"), *expected, "{text}");
        assert_eq!(line_numbers(&problems), *reported, "{text}");
        assert!(!join_ids(&problems, "").contains("secret"), "{text}");
    }
}
