//! Rules for all commands of the program (docs/reference/cli.md).

use clap::{Arg, Command, CommandFactory, Parser};

use super::Cli;

/// Words that must not name a command or flag, and the word to use instead. They can be hidden aliases.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("create", &["add", "new"]),
    ("delete", &["remove", "rm", "destroy"]),
    ("list", &["ls"]),
    ("show", &["get", "describe", "info"]),
    ("update", &["edit", "modify"]),
    ("renew-key", &["regenerate", "rotate", "rotate-key"]),
    ("ttl", &["expires", "expiry", "lifetime", "validity"]),
    ("limit", &["top", "max-rows"]),
    ("json", &["output-json"]),
];

/// The options that select a hub.
const OPTIONS: [&str; 6] =
    ["connection-string", "data-dir", "ca-file", "profile", "admin", "storage-connection-string"];

/// Returns all commands with their complete names.
fn commands() -> Vec<(String, Command)> {
    let mut all = vec![("ironhub".to_owned(), Cli::command())];
    let mut next = 0;
    while let Some((path, command)) = all.get(next).cloned() {
        all.extend(
            command.get_subcommands().map(|subcommand| {
                (format!("{path} {}", subcommand.get_name()), subcommand.clone())
            }),
        );
        next += 1;
    }
    all
}

fn accepts(argument: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(argument.get_value_parser().clone());
    Command::new("test").arg(alone).try_get_matches_from(["test", value]).is_ok()
}

#[test]
fn command_definitions_are_valid() {
    Cli::command().debug_assert();
}

#[test]
fn each_action_and_option_has_one_word() {
    for (path, command) in commands() {
        // Another action than `delete`: the data of the node stays in the hub.
        let action = Some(command.get_name()).filter(|_| path != "ironhub node remove");
        let flags = command.get_arguments().filter_map(Arg::get_long);
        for name in flags.chain(action) {
            let word = SYNONYMS.iter().find(|(_, others)| others.contains(&name));
            assert_eq!(word.map(|(word, _)| word), None, "{path}: {name} must use the common word");
        }
    }
}

#[test]
fn all_durations_have_one_syntax() {
    const ENDINGS: [&str; 9] = [
        "seconds",
        "hours",
        "ttl",
        "timeout",
        "interval",
        "duration",
        "pause",
        "delay",
        "before-stop",
    ];
    for (path, command) in commands() {
        for argument in
            command.get_arguments().filter(|argument| argument.get_action().takes_values())
        {
            let flag = argument.get_long().unwrap_or_default();
            let name = argument.get_value_names().map_or("", |names| names[0].as_str());
            if !["DURATION", "SECONDS", "HOURS"].contains(&name)
                && !ENDINGS.iter().any(|ending| flag.ends_with(ending))
            {
                continue;
            }
            assert_eq!(name, "DURATION", "{path} --{flag}");
            // The names of settings contain the unit of their JSON value.
            assert!(path == "ironhub serve" || !flag.ends_with("seconds"), "{path} --{flag}");
            let valid =
                if flag.ends_with("hours") { ["90", "2d", "1h60m"] } else { ["90", "2m", "1m30s"] };
            for value in valid {
                assert!(accepts(argument, value), "{path} --{flag} {value}");
            }
            assert!(!accepts(argument, "soon"), "{path} --{flag}");
        }
    }
}

/// With `env`, clap would fill one option from a flag and another from a variable of another hub.
#[test]
fn commands_that_select_a_hub_do_not_let_clap_read_its_variables() {
    for (path, command) in commands() {
        let options = command
            .get_arguments()
            .filter(|argument| argument.get_long().is_some_and(|flag| OPTIONS.contains(&flag)));
        let options: Vec<&Arg> = options.collect();
        assert!(
            options.len() < 2 || options.iter().all(|argument| argument.get_env().is_none()),
            "{path}"
        );
    }
}

#[test]
fn only_connection_options_are_listed_as_such() {
    for (path, command) in commands() {
        for argument in command.get_arguments() {
            let selects_hub = argument.get_long().is_some_and(|flag| OPTIONS.contains(&flag));
            let is_listed = argument.get_help_heading() == Some("Connection");
            assert!(selects_hub || !is_listed, "{path}: {}", argument.get_id());
        }
    }
}

#[test]
fn each_command_that_deletes_or_revokes_can_ask() {
    for (path, command) in commands() {
        // A profile is not part of a hub.
        if path != "ironhub profile delete"
            && ["delete", "disable", "purge", "renew-key", "revoke"].contains(&command.get_name())
        {
            assert!(
                command.get_arguments().any(|argument| argument.get_long() == Some("yes")),
                "{path}"
            );
        }
    }
}

#[test]
fn earlier_spellings_still_work() {
    for line in [
        "ca add factory ca.pem",
        "ca remove factory",
        "policy regenerate service --key primary",
        "policy sas service --seconds 60",
        "device list --top 10",
        "c2d send dev1 --expiry 600",
        "storage sas --container exports --expires 24h",
        "job create twin lights --where * --tags {} --max-seconds 600",
        "job create method reboot --id reboot-1 --where * --timeout 10",
        "endpoint create storage archive --container archive --batch-seconds 60",
    ] {
        let parsed = Cli::try_parse_from(["ironhub"].into_iter().chain(line.split(' ')));
        assert!(parsed.is_ok(), "{line}: {parsed:?}");
    }
}
