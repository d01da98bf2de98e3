//! The effects of configurations and jobs on twins. `pages/rollout_effects.js` of the console has the same rules.

use std::collections::BTreeSet;

use ironhub_client::{RestClient, Target};
use ironhub_domain::configuration::rollout::RolloutPlan;
use ironhub_domain::configuration::{
    ConfigurationId, ConfigurationRequest, ConfigurationTarget, ConfigurationView, Content,
    TargetCondition, TargetSource,
};
use ironhub_domain::edge::EDGE_AGENT;
use serde_json::{Map, Value};

use super::{Effect, count, count_rows, join};

const DESIRED: &str = "properties.desired";
/// Most properties that a sentence names.
const NAMES_MAX: usize = 8;

/// The twins that a condition selects.
struct Twins {
    source: &'static str,
    noun: &'static str,
    condition: String,
}

impl Twins {
    fn parse(text: &str, is_of_modules: bool) -> Self {
        let target = ConfigurationTarget::parse(text);
        let condition = match target.condition {
            TargetCondition::Nothing => "false".into(),
            TargetCondition::All => "true".into(),
            TargetCondition::Where(condition) => condition,
        };
        if is_of_modules || target.source == TargetSource::Modules {
            Self { source: "devices.modules", noun: "module", condition }
        } else {
            Self { source: "devices", noun: "device", condition }
        }
    }
}

/// The part of a configuration that affects twins. The default stands for one that does not exist.
#[derive(Default)]
struct Rollout {
    content: Option<Content>,
    condition: String,
    priority: u32,
    plan: Option<RolloutPlan>,
}

impl Rollout {
    fn of(configuration: &ConfigurationView) -> Self {
        let ConfigurationView { content, target_condition, priority, plan, .. } =
            configuration.clone();
        Self { content: Some(content), condition: target_condition, priority, plan }
    }

    fn twins(&self) -> Twins {
        let mut twins =
            Twins::parse(&self.condition, matches!(self.content, Some(Content::Module(_))));
        if self.content.as_ref().is_some_and(Content::is_for_gateways) {
            twins.condition = format!("({}) AND capabilities.iotEdge = true", twins.condition);
        }
        twins
    }
}

pub(crate) async fn create_job(rest: &RestClient, condition: &str, action: &str) -> Effect {
    let Twins { source, noun, condition } = Twins::parse(condition, false);
    let number = count_rows(rest, source, &condition).await?;
    Ok((number > 0).then(|| format!("This {action} {}.", count(number, noun))))
}

pub(crate) async fn delete(rest: &RestClient, id: &str) -> Effect {
    change(rest, Some(&rest.configuration(id).await?), &Rollout::default()).await
}

/// `existing` is `None` for a new configuration.
pub(crate) async fn put(
    rest: &RestClient,
    id: &str,
    existing: Option<&ConfigurationView>,
    body: &Value,
) -> Effect {
    let request = ConfigurationId::new(id)
        .and_then(|id| ConfigurationRequest::parse(id, body.to_string().as_bytes()));
    // The hub explains invalid requests.
    let Ok(ConfigurationRequest { content, target_condition, priority, plan, .. }) = request else {
        return Ok(None);
    };
    let after = Rollout { content: Some(content), condition: target_condition, priority, plan };
    change(rest, existing, &after).await
}

async fn change(
    rest: &RestClient,
    existing: Option<&ConfigurationView>,
    after: &Rollout,
) -> Effect {
    let before = &existing.map(Rollout::of).unwrap_or_default();
    let [old, new] = [before, after].map(Rollout::twins);
    // With another priority, another base deployment can win, which replaces all desired properties of the modules.
    let rewrites_twins = before.content != after.content
        || is_base_deployment(after) && before.priority != after.priority;
    if !rewrites_twins && old.condition == new.condition {
        return Ok(None);
    }
    let mut applied = 0;
    let mut staying = 0;
    if let Some(ConfigurationView { id, .. }) = existing {
        let is_applied = format!("configurations.[[{id}]].status = 'Applied'");
        applied = count_rows(rest, old.source, &is_applied).await?;
        if old.source == new.source {
            // A twin for which the condition is undefined does not stay either, so NOT would miss it.
            let stays = format!("{is_applied} AND ({})", new.condition);
            staying = count_rows(rest, old.source, &stays).await?;
        }
    }
    let leaving = applied.saturating_sub(staying);
    let [old_names, new_names] = [before, after].map(list_properties);
    let mut sentences = Vec::new();
    for (names, number) in [(old_names.clone(), leaving), (&old_names - &new_names, staying)] {
        if number > 0 && !names.is_empty() {
            sentences.push(format!(
                "This removes {} from {}.",
                name(&names),
                count(number, old.noun)
            ));
        }
    }
    if !sentences.is_empty() {
        sentences.push(match before.plan {
            Some(_) => "They get the values back that they had before this rollout.".into(),
            None => "Earlier values do not return, unless another rollout sets them.".into(),
        });
    }
    if leaving > 0 && is_base_deployment(before) {
        let gateways = count(leaving, old.noun);
        sentences.push(format!(
            "The deployment ends on {gateways}. Its modules stay until another deployment applies."
        ));
    }
    let targeted = count_rows(rest, new.source, &new.condition).await?;
    let written = if rewrites_twins { targeted } else { targeted.saturating_sub(staying) };
    let twins = count(written, new.noun);
    if written > 0 && is_base_deployment(after) {
        sentences.push(format!("This can replace the modules of {twins}."));
    } else if written > 0 && !new_names.is_empty() {
        sentences.push(format!("This sets {} on {twins}.", name(&new_names)));
        if let (None, Some([first, _, ..])) =
            (existing, after.plan.as_ref().map(|plan| &plan.stages[..]))
        {
            sentences.push(format!("It begins with {first} % of them."));
        }
    }
    Ok(join(sentences))
}

/// `body` replaces the sections of a twin that it contains.
pub(crate) async fn replace_twin(rest: &RestClient, target: Target<'_>, body: &Value) -> Effect {
    let twin = rest.twin(target).await?;
    let sections = [("/tags", "tags"), ("/properties/desired", "desired")];
    let [before, after] = [&twin, body].map(|document| {
        let mut names = BTreeSet::new();
        for (pointer, name) in
            sections.iter().filter(|(pointer, _)| body.pointer(pointer).is_some())
        {
            let values = document.pointer(pointer).map(members).unwrap_or_default();
            for (key, value) in values.iter().filter(|(key, _)| !key.starts_with('$')) {
                add_leaves(&format!(".{name}.{key}"), value, &mut names);
            }
        }
        names
    });
    let removed = &before - &after;
    Ok((!removed.is_empty()).then(|| format!("This removes {} from {target}.", name(&removed))))
}

fn members(object: &Value) -> Map<String, Value> {
    object.as_object().cloned().unwrap_or_default()
}

/// A layer for IoT Edge can set the whole twin of a module, but not that of the agent.
fn is_base_deployment(rollout: &Rollout) -> bool {
    let Some(content @ Content::Modules(modules)) = &rollout.content else { return false };
    modules.iter().any(|(id, settings)| {
        settings.get(DESIRED).is_some() && (id == EDGE_AGENT || !content.is_for_gateways())
    })
}

/// The properties that end with a configuration. Those of a base deployment do not.
fn list_properties(rollout: &Rollout) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    match &rollout.content {
        Some(Content::Device(paths) | Content::Module(paths)) => {
            for (path, value) in paths {
                add_leaves(path.strip_prefix(DESIRED).unwrap_or(path), value, &mut names);
            }
        }
        Some(Content::Modules(modules)) if !is_base_deployment(rollout) => {
            for (module, settings) in modules {
                names
                    .extend(members(settings).keys().map(|path| path.replacen(DESIRED, module, 1)));
            }
        }
        Some(Content::Modules(_)) | None => {}
    }
    names
}

fn add_leaves(path: &str, value: &Value, names: &mut BTreeSet<String>) {
    match value.as_object().filter(|object| !object.is_empty()) {
        Some(object) => {
            object
                .iter()
                .for_each(|(name, member)| add_leaves(&format!("{path}.{name}"), member, names));
        }
        None => names.extend(path.strip_prefix('.').map(str::to_owned)),
    }
}

fn name(properties: &BTreeSet<String>) -> String {
    let shown: Vec<&str> = properties.iter().map(String::as_str).take(NAMES_MAX).collect();
    match properties.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
