//! The rule that decides between flags, variables, profiles and the default directory.
//!
//! Four hubs have the same host name, as on a developer's machine. Each value of hub N contains the number N, so that a test
//! can tell from which hub each part of a connection comes.

use super::*;
use crate::hub_files::STORAGE_VARIABLE;

const FLAG: u16 = 1;
const VARIABLE: u16 = 2;
const PROFILE: u16 = 3;
const DEFAULT: u16 = 4;

fn service(hub: u16) -> String {
    format!("HostName=localhost:{hub};SharedAccessKeyName=iothubowner;SharedAccessKey={hub}")
}

fn events(hub: u16) -> String {
    format!("Endpoint=sb://localhost/;SharedAccessKeyName=o;SharedAccessKey={hub};EntityPath=e")
}

struct Machine(Vec<DataDir>);

impl Machine {
    fn new() -> Self {
        let hubs = (FLAG..=DEFAULT).map(|hub| {
            let env = format!(
                "{SERVICE_VARIABLE}={}\n{EVENT_HUB_VARIABLE}={}\n{STORAGE_VARIABLE}={hub}\n",
                service(hub),
                events(hub)
            );
            let dir = DataDir::with(
                &format!(r#"{{"https":"127.0.0.1:{hub}","admin":"127.0.0.1:{hub}"}}"#),
                &env,
            );
            std::fs::write(dir.0.join("ca.pem"), hub.to_string()).unwrap();
            dir
        });
        Self(hubs.collect())
    }

    fn dir(&self, hub: u16) -> &Path {
        &self.0[usize::from(hub) - 1].0
    }

    /// The options of a hub that `words` names, given as the variables that set them.
    fn options(&self, hub: u16, words: &str) -> HubOptions {
        HubOptions::from_variables(|name| {
            let (word, value) = match name {
                SERVICE_VARIABLE => ("string", service(hub)),
                EVENT_HUB_VARIABLE => ("events", events(hub)),
                STORAGE_VARIABLE => ("storage", hub.to_string()),
                PROFILE_VARIABLE => ("profile", hub.to_string()),
                "IRONHUB_DATA_DIR" => ("dir", self.dir(hub).display().to_string()),
                "IRONHUB_CA_FILE" => ("ca", self.dir(hub).join("ca.pem").display().to_string()),
                "IRONHUB_ADMIN" => ("admin", format!("127.0.0.1:{hub}")),
                other => panic!("{other} is missing in this test"),
            };
            words.contains(word).then_some(value)
        })
    }

    /// Returns the hubs of the key, the Event Hubs string, the storage string, the admin listener and the CA file.
    fn connect(&self, flags: &str, variables: &str, has_current: bool) -> Result<String, String> {
        let profiles = Profiles {
            current: has_current.then(|| PROFILE.to_string()),
            profiles: (FLAG..=PROFILE)
                .map(|level| (level.to_string(), self.options(level, "dir")))
                .collect(),
        };
        let flags = self.options(FLAG, flags);
        let variables = self.options(VARIABLE, variables);
        let selection = Selection::decide(flags, variables, || Ok(profiles), self.dir(DEFAULT));
        let selection = selection.map_err(|error| error.to_string())?;
        let hub = HubConnection::of(&selection).unwrap();
        assert_eq!(hub.https.connect_to, format!("localhost:{}", hub.service.key));
        let parts = [
            Some(hub.service.key),
            hub.event_hub.map(|events| events.key),
            hub.storage,
            selection.admin().map(|address| address.replace("127.0.0.1:", "")),
            hub.trust.ca_file.map(|file| std::fs::read_to_string(file).unwrap()),
        ];
        Ok(parts.map(|part| part.unwrap_or("-".into())).concat())
    }
}

#[test]
fn a_flag_that_names_a_hub_beats_every_combination_of_variables() {
    let machine = Machine::new();
    let words = ["string", "events", "storage", "profile", "dir", "ca", "admin"];
    for combination in 0..1 << words.len() {
        let chosen = (0..words.len()).filter(|bit| combination >> bit & 1 == 1);
        let variables = chosen.map(|bit| words[bit]).collect::<Vec<_>>().join(" ");
        for (flags, expected) in [
            ("dir", "11111"),
            ("profile", "11111"),
            ("string dir", "11111"),
            ("string ca", "1---1"),
        ] {
            let found = machine.connect(flags, &variables, true);
            assert_eq!(found.as_deref(), Ok(expected), "flags: {flags}; variables: {variables}");
        }
    }
}

#[test]
fn the_first_source_that_names_a_hub_decides() {
    let machine = Machine::new();
    for (flags, variables, has_current, expected) in [
        ("", "", false, "44444"),
        ("", "", true, "33333"),
        ("", "dir", true, "22222"),
        ("", "profile", true, "22222"),
        ("", "string events storage admin ca", true, "22222"),
        ("", "events storage admin ca", true, "33333"),
        ("", "events", false, "44444"),
        ("", "storage admin ca", false, "44222"),
        // A flag for one detail replaces only this detail.
        ("ca", "dir ca", true, "22221"),
        ("storage admin", "dir storage admin", true, "22112"),
        ("ca", "", true, "33331"),
        // A CA file is the only thing that a later source can add.
        ("string", "string events storage admin ca", true, "1---2"),
    ] {
        let found = machine.connect(flags, variables, has_current);
        assert_eq!(found.as_deref(), Ok(expected), "flags: {flags}; variables: {variables}");
    }
}

#[test]
fn two_variables_that_name_a_hub_are_refused() {
    let error = Machine::new().connect("", "profile string", false).unwrap_err();
    assert!(error.contains("unset one"), "{error}");
}
