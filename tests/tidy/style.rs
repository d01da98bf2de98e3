//! Rules for names and statements. They rely on the layout that `rustfmt` produces.

/// Participles that do not end in `ed`.
const IRREGULAR: &[&str] = &[
    "built", "chosen", "found", "given", "gone", "held", "kept", "known", "left", "made", "seen",
    "sent", "shown", "taken", "told", "written",
];

/// Names that traits of libraries prescribe.
const PRESCRIBED: &[&str] = &["enabled", "started", "stopped"];

/// Functions outside of tests whose name is only a participle, such as `shown`.
pub fn participles(path: &str, code: &str) -> Vec<String> {
    if path.split(['/', '.']).any(|part| part == "tests") {
        return Vec::new();
    }
    let mut violations = Vec::new();
    for (number, line) in code.lines().take_while(|line| *line != "mod tests {").enumerate() {
        let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        let Some(name) = words.find(|word| *word == "fn").and_then(|_| words.next()) else {
            continue;
        };
        let is_regular =
            name.len() > 4 && name.ends_with("ed") && !name.ends_with("eed") && !name.contains('_');
        if (is_regular || IRREGULAR.contains(&name)) && !PRESCRIBED.contains(&name) {
            violations.push(format!(
                "{path}:{}: `{name}`: name a function with a verb, a getter with a noun",
                number + 1
            ));
        }
    }
    violations
}

/// Statements like `let (a, b) = (x, y)`.
pub fn tuple_lets(path: &str, code: &str) -> Vec<String> {
    let mut violations = Vec::new();
    for (at, start) in code.match_indices("let (") {
        let Some((names, value)) = code[at + start.len()..].split_once(") =") else { continue };
        let is_plain = names.chars().all(|c| c.is_alphanumeric() || "_, ".contains(c));
        if is_plain && is_tuple(value.trim_start()) {
            let line = code[..at].matches('\n').count() + 1;
            violations
                .push(format!("{path}:{line}: declare each variable with a `let` of its own"));
        }
    }
    violations
}

/// Whether the code starts with parentheses that end the statement.
fn is_tuple(code: &str) -> bool {
    let mut depth = 0;
    let end = code.find(|c| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        depth == 0
    });
    end.is_some_and(|end| code[end..].starts_with(");"))
}

#[test]
fn functions_must_not_be_named_with_a_participle() {
    for (path, code, expected) in [
        ("a.rs", "pub(crate) async fn changed<T>() {}", 1),
        ("a.rs", "fn shown(headers: &Headers) {}", 1),
        ("a.rs", "fn is_changed() {}\nfn speed() {}\nfn started() {}", 0),
        ("a.rs", "mod tests {\n    fn changed() {}\n}", 0),
        ("a/tests/b.rs", "fn changed() {}", 0),
    ] {
        assert_eq!(participles(path, code).len(), expected, "{path}: {code}");
    }
}

#[test]
fn a_let_must_not_take_a_tuple_apart_that_it_has_just_built() {
    for (code, expected) in [
        ("let (a, mut b) = (x(1), y);", 1),
        ("let (a, b) =\n    (x, y);", 1),
        ("let (sender, receiver) = channel();", 0),
        ("let (a, b) = (self.split)(x);", 0),
        ("let (Some(a), Some(b)) = (x, y) else { return };", 0),
    ] {
        assert_eq!(tuple_lets("a.rs", code).len(), expected, "{code}");
    }
}
