use super::check::check;
use super::size::{check_growth, counted_size};
use super::*;
use crate::limits::{TWIN_JSON_BYTES_MAX, TWIN_KEY_BYTES_MAX, TWIN_STRING_BYTES_MAX};

fn nested(levels: usize, open: &str, close: &str, inner: &str) -> String {
    format!("{{\"a\":{}{inner}{}}}", open.repeat(levels), close.repeat(levels))
}

#[test]
fn members_are_checked() {
    let text = |count| format!(r#"{{"t":"{}"}}"#, "x".repeat(count));
    let key = |count| format!(r#"{{"{}":1}}"#, "k".repeat(count));
    for (json, path) in [
        ("{}".to_owned(), None),
        (r#"{"":1,"a-b_c":null,"\u00e4\ud83d\ude00":true}"#.into(), None),
        (r#"{"a":4503599627370495,"b":-4503599627370496}"#.into(), None),
        (r#"{"a":4503599627370496}"#.into(), Some("s.a: 4503599627370496 must be from")),
        (r#"{"a":{"b":[1,-4503599627370497]}}"#.into(), Some("s.a.b: ")),
        (r#"{"a":18446744073709551615}"#.into(), Some("s.a: ")),
        (r#"{"a":1e300,"b":-0.5,"c":4503599627370496.5}"#.into(), None),
        (r#"{"a.b":1}"#.into(), Some("s.a.b: key contains the invalid character '.'")),
        (r#"{"a":{"$b":1}}"#.into(), Some("s.a.$b: key contains the invalid character '$'")),
        (r#"{"$version":1}"#.into(), Some("s.$version: ")),
        (r#"{"a":[{"b c":1}]}"#.into(), Some("s.a.b c: ")),
        (r#"{"b c":null}"#.into(), Some("s.b c: ")),
        (r#"{"a\u0000":1}"#.into(), Some("s.a\\0: ")),
        (r#"{"a\u009f":1}"#.into(), Some("key contains the invalid character '\\u{9f}'")),
        (r#"{"a":"\u0000.$ "}"#.into(), None),
        (text(TWIN_STRING_BYTES_MAX), None),
        (text(TWIN_STRING_BYTES_MAX + 1), Some("s.t: string too long, the maximum is 4096 bytes")),
        (r#"{"t":"_"}"#.replace('_', &"\u{e4}".repeat(2049)), Some("s.t: ")),
        (key(TWIN_KEY_BYTES_MAX), None),
        (key(TWIN_KEY_BYTES_MAX + 1), Some("kkk...: key too long, the maximum is 1024 bytes")),
        (nested(10, r#"{"b":"#, "}", "1"), None),
        (nested(11, r#"{"b":"#, "}", "1"), Some("nested too deeply, the maximum is 10 levels")),
        (nested(10, "[", "]", "1"), None),
        (nested(10, "[", "]", "{}"), Some("s.a: nested too deeply")),
        (nested(11, "[", "]", ""), Some("s.a: nested too deeply")),
    ] {
        match (check("s", &object(&json)), path) {
            (Ok(()), None) => {}
            (Err(HubError::InvalidArgument(why)), Some(path)) => {
                assert!(why.contains(path), "{why:?} does not contain {path:?}");
                assert!(why.len() < 400, "{}", why.len());
            }
            (result, _) => panic!("{json}: {result:?}"),
        }
    }
}

#[test]
fn size_of_a_section() {
    for (json, size) in [
        ("{}", 0),
        (r#"{"key":"value"}"#, 8),
        (r#"{"k":1}"#, 9),
        (r#"{"k":1.5e9}"#, 9),
        (r#"{"k":true}"#, 5),
        (r#"{"k":[]}"#, 1),
        (r#"{"k":["ab",1,false,null,{"x":"y"}]}"#, 1 + 2 + 8 + 4 + 2),
        (r#"{"k":{"l":{}}}"#, 2),
        (r#"{"k":"\u00e4\ud83d\ude00"}"#, 3),
        (r#"{"k":"a\u0000\n\u007f\u009fb"}"#, 3),
    ] {
        assert_eq!(counted_size(&object(json)), size, "{json}");
    }
}

#[test]
fn too_large_section_may_shrink_but_not_grow() {
    let of = |size: usize| object(&format!(r#"{{"k":"{}"}}"#, "x".repeat(size - 1)));
    for (old, new, may) in [
        (1, 10, true),
        (1, 11, false),
        (20, 11, true),
        (20, 20, true),
        (20, 21, false),
        (11, 12, false),
        (20, 5, true),
    ] {
        let result = check_growth("tags", &of(old), &of(new), 10);
        assert_eq!(result.is_ok(), may, "{old} to {new}");
        if !may {
            let why = refused(result);
            assert_eq!(why, format!("tags too large: {new} bytes, the maximum is 10"));
        }
    }
}

#[test]
fn json_text_of_a_section_is_limited() {
    let nulls = |count: usize| object(&format!(r#"{{"k":[{}]}}"#, vec!["null"; count].join(",")));
    let small = nulls(TWIN_JSON_BYTES_MAX / 5 - 2);
    let large = nulls(TWIN_JSON_BYTES_MAX / 5);
    check_growth("tags", &Object::new(), &small, 10).unwrap();
    refused(check_growth("tags", &small, &large, 10));
    check_growth("tags", &large, &large, 10).unwrap();
    check_growth("tags", &large, &small, 10).unwrap();
}

#[test]
fn sections_have_separate_limits() {
    let limits = TwinLimits { desired_bytes_max: 20, reported_bytes_max: 30, tags_bytes_max: 10 };
    let section = |size: usize| format!(r#"{{"k":"{}"}}"#, "x".repeat(size - 1));
    let twin = Twin::new(UnixMs(1));
    let service =
        |update: TwinUpdate| twin.clone().update(update, &IfMatch::Any, &limits, UnixMs(2));
    let desired = |size| format!(r#"{{"properties":{{"desired":{}}}}}"#, section(size));
    let tags = |size| format!(r#"{{"tags":{}}}"#, section(size));
    for parse in [patch, replace] {
        assert!(service(parse(&desired(20))).is_ok());
        assert!(refused(service(parse(&desired(21)))).contains("properties.desired"));
        assert!(service(parse(&tags(10))).is_ok());
        assert!(refused(service(parse(&tags(11)))).contains("tags"));
    }
    let device = |size| {
        let patch = object(&section(size));
        twin.clone().patch_reported(patch, None, &limits, UnixMs(2))
    };
    assert!(device(30).is_ok());
    assert!(refused(device(31)).contains("properties.reported"));
    // If one section is refused, the other is not changed either.
    let both = format!(r#"{{"tags":{},"properties":{{"desired":{}}}}}"#, section(5), section(21));
    refused(service(patch(&both)));
}
