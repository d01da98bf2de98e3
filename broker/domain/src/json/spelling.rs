//! Finds misspelled members in operations that must ignore unknown ones, because SDKs send whole responses back.
//!
//! Each operation lists the optional members whose default changes its meaning. A path such as `capabilities.iotEdge` checks
//! the name on each of its levels.

use serde_json::{Map, Value};

use super::{Members, member, read};
use crate::error::{HubError, refuse};

/// Refuses a member whose name is nearly that of a missing one.
pub fn check_spelling(object: &Map<String, Value>, paths: &[&str]) -> Result<(), HubError> {
    let keys = object.iter().filter(|(_, value)| !value.is_null()).map(|(key, _)| key);
    for (name, inner_paths) in group_by_first_name(paths) {
        match member(object.iter(), name) {
            None | Some(Value::Null) => refuse_similar(keys.clone(), name, paths)?,
            Some(Value::Object(inner)) => check_spelling(inner, &inner_paths)?,
            Some(_) => {}
        }
    }
    Ok(())
}

/// Like [`check_spelling`], but parses only the objects on the paths. Ignores a text that is not an object.
pub fn check_spelling_in_text(text: &[u8], paths: &[&str]) -> Result<(), HubError> {
    let members = read(text, |text| serde_json::from_slice(text)).unwrap_or_default();
    Members(members).check_spelling(paths)
}

impl Members {
    /// See [`check_spelling`].
    pub fn check_spelling(&self, paths: &[&str]) -> Result<(), HubError> {
        let keys = self.0.iter().filter(|(_, value)| value.get() != "null").map(|(key, _)| key);
        for (name, inner_paths) in group_by_first_name(paths) {
            match self.get(name) {
                None => refuse_similar(keys.clone(), name, paths)?,
                Some(_) if inner_paths.is_empty() => {}
                Some(inner) => check_spelling_in_text(inner.as_bytes(), &inner_paths)?,
            }
        }
        Ok(())
    }
}

fn first_name(path: &str) -> &str {
    path.split_once('.').map_or(path, |(name, _)| name)
}

/// Converts `a.b, a.c, d` to `(a, [b, c]), (d, [])`.
fn group_by_first_name<'a>(paths: &[&'a str]) -> impl Iterator<Item = (&'a str, Vec<&'a str>)> {
    paths.chunk_by(|a, b| first_name(a) == first_name(b)).map(|group| {
        let inner_paths = group.iter().filter_map(|path| Some(path.split_once('.')?.1));
        (first_name(group[0]), inner_paths.collect())
    })
}

fn refuse_similar<'a>(
    mut keys: impl Iterator<Item = &'a String>,
    name: &str,
    paths: &[&str],
) -> Result<(), HubError> {
    // Two edits turn a short name into another word: `tags` into `etag`.
    let edits_max = if name.len() <= 4 { 1 } else { (name.len() / 5).max(2) };
    let lowercase = name.to_ascii_lowercase();
    let misspelled = keys.find(|key| {
        key.len().abs_diff(name.len()) <= edits_max
            && !paths.iter().any(|known| first_name(known).eq_ignore_ascii_case(key))
            && strsim::osa_distance(&key.to_ascii_lowercase(), &lowercase) <= edits_max
    });
    misspelled.map_or(Ok(()), |key| refuse(format!("unknown member {key:?}; use {name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_near_a_missing_one_is_refused() {
        let paths = ["tags", "moduleId", "modelId", "keys.primary", "keys.secondary"];
        for (text, advice) in [
            (r#"{"tag":{}}"#, Some("use tags")),
            (r#"{"tags":null,"tag":{}}"#, Some("use tags")),
            (r#"{"key":{"primary":1}}"#, Some("use keys")),
            (r#"{"Keys":{"primary":1,"secundary":2}}"#, Some("use secondary")),
            (r#"{"tags":{"primry":1},"tag":1}"#, None),
            (r#"{"tag":null,"etag":"a","modelId":"b","keys":1}"#, None),
        ] {
            let result = check_spelling(&serde_json::from_str(text).unwrap(), &paths);
            assert_eq!(result, check_spelling_in_text(text.as_bytes(), &paths), "{text}");
            match advice {
                Some(advice) => assert!(result.unwrap_err().to_string().contains(advice), "{text}"),
                None => assert_eq!(result, Ok(()), "{text}"),
            }
        }
    }
}
