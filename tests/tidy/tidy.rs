//! Checks the conventions of this repository: imports between modules, forbidden words and calls,
//! names, and references to documents.
//!
//! Each rule is a function that returns the violations of a file, and has its own test below.

mod citations;
mod source;

use citations::{CITED, cited, linked, sections};
use source::{code_only, named_paths};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Paths, and the modules (`crate::…`) or crates that their code must not use. The first column is a path prefix. All
/// matching rows apply.
const FORBIDDEN: &[(&str, &[&str])] = &[
    (
        "broker/domain/src/",
        &["ironhub_", "prost", "tokio", "actix", "rocksdb", "std::net", "std::fs"],
    ),
    ("broker/domain/src/", &["SystemTime::now", "Instant::now", "rand"]),
    (
        "broker/wire/src/",
        &["ironhub_", "prost", "tokio", "actix", "rocksdb", "std::net", "std::fs"],
    ),
    ("broker/wire/src/", &["SystemTime::now", "Instant::now"]),
    (
        "broker/api/src/",
        &["ironhub_cluster", "ironhub_proto", "tokio", "actix", "std::net", "std::fs"],
    ),
    ("cluster/ids/src/", &["ironhub_"]),
    ("proto/src/", &["ironhub_"]),
    ("cluster/", &["ironhub_domain", "ironhub_wire", "actix", "ironhub"]),
    ("loadtest/", &["ironhub_", "ironhub"]),
    // Frontends and tasks reach devices and records only through the router.
    ("broker/src/frontends/", BEHIND_ROUTER),
    ("broker/src/tasks/", BEHIND_ROUTER),
    ("broker/src/router/", STORE),
    // Both the frontends and the leader use this module.
    ("broker/src/mqtt_properties.rs", &["crate"]),
    // The parts of the device actor know neither the actor nor its library.
    ("broker/src/leader/actor/c2d/", ABOVE_PARTS),
    ("broker/src/leader/actor/identities.rs", ABOVE_PARTS),
    ("broker/src/leader/actor/methods.rs", ABOVE_PARTS),
    ("broker/src/leader/actor/presence.rs", ABOVE_PARTS),
    ("broker/src/leader/actor/sessions/", ABOVE_PARTS),
    ("broker/src/leader/actor/twin/", ABOVE_PARTS),
    ("broker/src/frontends/mqtt/", &[AMQP, HTTP, WEBSOCKET, ADAPTERS, KAFKA]),
    ("broker/src/frontends/amqp/", &[MQTT, HTTP, WEBSOCKET, ADAPTERS, KAFKA]),
    ("broker/src/frontends/http/", &[MQTT, AMQP, WEBSOCKET, ADAPTERS, KAFKA]),
    ("broker/src/frontends/adapters/", &[MQTT, AMQP, HTTP, WEBSOCKET, KAFKA]),
    ("broker/src/frontends/kafka/", &[MQTT, AMQP, HTTP, WEBSOCKET, ADAPTERS]),
    ("broker/src/frontends/websocket/", &["crate::router"]),
    // Cargo prevents these crates from importing the hub, and these rows prevent imports of the remaining server side.
    ("broker/blob/", &["ironhub_cluster", "ironhub_proto"]),
    ("broker/cli/", &["ironhub_cluster", "ironhub_proto"]),
    ("broker/client/", &["ironhub_cluster", "ironhub_proto"]),
    ("broker/net/", &["ironhub_cluster", "ironhub_proto"]),
];

const MQTT: &str = "crate::frontends::mqtt";
const AMQP: &str = "crate::frontends::amqp";
const HTTP: &str = "crate::frontends::http";
const KAFKA: &str = "crate::frontends::kafka";
const WEBSOCKET: &str = "crate::frontends::websocket";
const ADAPTERS: &str = "crate::frontends::adapters";

/// The layers of `broker/src`, from the top. A layer must not import one above it.
const LAYERS: &[&str] =
    &["backup", "node", "hub", "frontends", "tasks", "router", "leader", "links", "partition"];

const BEHIND_ROUTER: &[&str] = &[
    "crate::leader::actor",
    "crate::leader::context",
    "crate::partition",
    "ironhub_cluster::storage",
    "ironhub_proto",
];

const ABOVE_PARTS: &[&str] = &[
    "actix",
    "crate::leader::actor::device_actor",
    "crate::leader::actor::directory",
    "crate::leader::actor::handle",
];

/// The state of partitions. Only code that runs on their leader may read it.
const STORE: &[&str] = &["crate::partition", "ironhub_cluster", "ironhub_proto"];

/// This file re-exports the ids that the hub shares with the replication.
const SHARED_IDS: &str = "broker/domain/src/ids.rs";

/// Only these paths may use protobuf types. All other code uses domain types.
const PROTOBUF_USERS: &[&str] =
    &["broker/api/src/wire", "broker/src/partition/event_batch.rs", "cluster/", "proto/"];

/// File names without a meaning.
const MEANINGLESS_NAMES: &[&str] =
    &["types.rs", "utils.rs", "util.rs", "common.rs", "misc.rs", "helpers.rs"];

#[test]
fn the_repository_follows_its_conventions() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the workspace");
    let mut files = Vec::new();
    collect(root, &mut files);
    assert!(files.len() > 10, "found only {} files in {}", files.len(), root.display());

    let read = |file: &Path| {
        fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
    };
    let documents = CITED.map(|name| {
        let file = files.iter().find(|file| file.ends_with(name)).expect("a cited document");
        (name, sections(&read(file)))
    });
    let mut violations = Vec::new();
    for file in &files {
        let path = file.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
        let text = read(file);
        if path.ends_with(".md") {
            violations.extend(links(root, &path, &text));
            continue;
        }
        violations.extend(forbidden_words(&path, &text));
        violations.extend(citations(&path, &text, &documents));
        if path.ends_with(".rs") {
            violations.extend(name(&path));
            let code = code_only(&text);
            violations.extend(imports(&path, &code));
            violations.extend(prost(&path, &code));
            violations.extend(layers(&path, &code));
            violations.extend(calls(&path, &code));
        }
    }
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

/// Collects all source files and documents of the repository.
fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    for entry in entries {
        let path = entry.expect("a directory entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() {
            let skipped = ["target", "data", "node_modules", "__pycache__", "corpus", "artifacts"];
            if !name.starts_with('.') && !skipped.contains(&name.as_str()) {
                collect(&path, files);
            }
        } else if [".rs", ".py", ".mjs", ".proto", ".toml", ".md"]
            .iter()
            .any(|end| name.ends_with(end))
        {
            files.push(path);
        }
    }
    files.sort();
}

fn name(path: &str) -> Vec<String> {
    let file = path.rsplit('/').next().unwrap_or(path);
    if !MEANINGLESS_NAMES.contains(&file) {
        return Vec::new();
    }
    vec![format!("{path}:1: the file name has no meaning; name the file after its content")]
}

fn forbidden_words(path: &str, text: &str) -> Vec<String> {
    // The words are concatenated here, so that this file does not contain them.
    let words = [["FIX", "ME"], ["TO", "DO"], ["XX", "X"], ["todo", "!"], ["unimpl", "emented!"]]
        .map(|w| w.concat());
    let mut violations = Vec::new();
    for (number, line) in text.lines().enumerate() {
        for word in words.iter().filter(|word| finds_path(line, word)) {
            violations.push(format!("{path}:{}: `{word}`: fix it or open an issue", number + 1));
        }
    }
    violations
}

/// Citations of sections that are not in `docs/`.
fn citations(path: &str, text: &str, documents: &[(&str, BTreeSet<String>)]) -> Vec<String> {
    let exists = |document: &str, section: &String| {
        documents.iter().any(|(name, sections)| *name == document && sections.contains(section))
    };
    let missing = cited(text).into_iter().filter(|(_, name, section)| !exists(name, section));
    missing
        .map(|(line, name, section)| {
            format!("{path}:{line}: cites {name} {section}, which {name} does not have")
        })
        .collect()
}

/// Links to files that do not exist.
fn links(root: &Path, path: &str, text: &str) -> Vec<String> {
    let folder = root.join(path).parent().map(Path::to_path_buf).unwrap_or_default();
    let missing = linked(text).into_iter().filter(|(_, target)| !folder.join(target).exists());
    missing
        .map(|(line, target)| format!("{path}:{line}: links to {target}, which does not exist"))
        .collect()
}

fn imports(path: &str, code: &str) -> Vec<String> {
    let mut violations = Vec::new();
    let rows =
        FORBIDDEN.iter().filter(|(place, _)| path.starts_with(place) || path == file_form(place));
    let banned: Vec<&str> = rows.flat_map(|(_, names)| names.iter().copied()).collect();
    for (number, found) in named_paths(path, code) {
        if path == SHARED_IDS && is_below(&found, "ironhub_ids") {
            continue;
        }
        for name in banned.iter().filter(|name| is_below(&found, name)) {
            violations.push(format!(
                "{path}:{number}: uses `{found}`; this code must not import `{name}`"
            ));
        }
    }
    violations
}

/// The file of the module next to its folder: `broker/src/mqtt/` is also `broker/src/mqtt.rs`.
fn file_form(place: &str) -> String {
    format!("{}.rs", place.trim_end_matches('/'))
}

fn prost(path: &str, code: &str) -> Vec<String> {
    if PROTOBUF_USERS.iter().any(|home| path.starts_with(home)) {
        return Vec::new();
    }
    let found = named_paths(path, code);
    let bad =
        found.iter().filter(|(_, name)| is_below(name, "prost") || is_below(name, "ironhub_proto"));
    bad.map(|(number, name)| {
        format!("{path}:{number}: uses `{name}`; protobuf is permitted only in PROTOBUF_USERS")
    })
    .collect()
}

/// Imports of a higher layer. Tests may import any layer, because they run a whole hub.
fn layers(path: &str, code: &str) -> Vec<String> {
    let folder = path.strip_prefix("broker/src/").and_then(|rest| rest.split_once('/'));
    let Some((folder, _)) = folder.filter(|_| !path.contains("/tests")) else { return Vec::new() };
    let higher = match LAYERS.iter().position(|layer| *layer == folder) {
        Some(position) => &LAYERS[..position],
        // `config`, `clock` and `metrics` are below all layers.
        None => LAYERS,
    };
    named_paths(path, code)
        .iter()
        .filter(|(_, name)| higher.iter().any(|layer| is_below(name, &format!("crate::{layer}"))))
        .map(|(number, name)| format!("{path}:{number}: uses `{name}`, which is in a higher layer"))
        .collect()
}

fn calls(path: &str, code: &str) -> Vec<String> {
    let lines = code.lines().enumerate().filter(|(_, line)| finds_path(line, "do_send"));
    lines
        .map(|(number, _)| {
            format!("{path}:{}: `do_send` has no limit; use a typed handle", number + 1)
        })
        .collect()
}

/// Whether `name` equals `banned` or is a path below it. A banned name that ends with `_` is a prefix of crate names.
fn is_below(name: &str, banned: &str) -> bool {
    match name.strip_prefix(banned) {
        Some(rest) => rest.is_empty() || rest.starts_with("::") || banned.ends_with('_'),
        None => banned.ends_with("::now") && name.ends_with(&format!("::{banned}")),
    }
}

/// Whether the line contains `word` with no identifier character directly before or after it.
fn finds_path(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let after = line[at + word.len()..].chars().next();
        !line[..at].chars().next_back().is_some_and(part)
            && (word.ends_with('!') || !after.is_some_and(part))
    })
}

#[test]
fn markers_of_unfinished_work_are_not_allowed() {
    for (line, expected) in [
        (["// FIX", "ME later"].concat(), 1),
        (["# TO", "DO"].concat(), 1),
        (["    to", "do!()"].concat(), 1),
        (["    unimpl", "emented!(\"x\")"].concat(), 1),
        ("let method = autodo(); // MASTODON".to_owned(), 0),
    ] {
        assert_eq!(forbidden_words("a.rs", &line).len(), expected, "{line}");
    }
}

#[test]
fn cited_sections_must_exist() {
    let documents = [("design.md", BTreeSet::from(["2".to_owned()]))];
    let expected = ["a.rs:1: cites design.md 3, which design.md does not have"];
    assert_eq!(citations("a.rs", "// design.md 2, 3", &documents), expected);
}

#[test]
fn imports_are_found_in_all_notations() {
    let check = |path: &str, code: &str, expected: usize| {
        assert_eq!(imports(path, &code_only(code)).len(), expected, "{path}: {code}");
    };
    let mqtt = "broker/src/frontends/mqtt/session.rs";
    check(mqtt, "use crate::leader::actor::handle::Handle;", 1);
    check(mqtt, "use crate::{router::Router, partition::{records, keys}};", 2);
    check(mqtt, "use crate::{\n    auth,\n    frontends::amqp::x,\n};", 1);
    check(mqtt, "fn f() { crate::partition::propose() }", 1);
    check(mqtt, "use super::super::amqp::serve;", 1);
    check(mqtt, "use super::amqp::serve;", 0);
    check(mqtt, "use ironhub_cluster::storage;", 1);
    check(mqtt, "// crate::partition is not for us\nlet s = \"crate::partition\";", 0);
    check(mqtt, "use crate::{router, auth}; use ironhub_domain::limits;", 0);
    check("broker/src/frontends/mqtt.rs", "use crate::frontends::amqp;", 1);
    check("broker/domain/src/ids.rs", "use ironhub_wire::mqtt;", 1);
    check("broker/domain/src/ids.rs", "let t = std::time::SystemTime::now();", 1);
    check("broker/domain/src/ids.rs", "use std::time::Duration;", 0);
    check("cluster/src/lib.rs", "use ironhub_proto::peer;", 0);
    check("loadtest/src/main.rs", "use ironhub_wire::mqtt;", 1);
}

#[test]
fn protobuf_types_and_higher_layers_are_restricted() {
    let encode = "broker/src/partition/event_batch.rs";
    let code = code_only("use ironhub_proto::peer; use prost::Message;");
    assert!(prost(encode, &code).is_empty());
    assert_eq!(prost("broker/src/leader/actor/device.rs", &code).len(), 2);
    let code = code_only("use crate::hub::Hub;");
    assert!(layers("broker/src/node/runner.rs", &code).is_empty());
    assert_eq!(layers("broker/src/frontends/listeners.rs", &code).len(), 1);
}

#[test]
fn unbounded_sends_and_meaningless_file_names_are_not_allowed() {
    assert_eq!(calls("a.rs", &code_only("address.do_send(message);")).len(), 1);
    assert!(calls("a.rs", &code_only("// never do_send\naddress.try_send(message);")).is_empty());
    assert_eq!(name("broker/src/utils.rs").len(), 1);
    assert!(name("broker/src/guard.rs").is_empty());
}
