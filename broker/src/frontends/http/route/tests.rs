use super::*;
use crate::frontends::http::operation::Subject;

fn check(request: &str, expected: &str) {
    let (method, path) = request.split_once(' ').unwrap();
    let found = match route(&method.parse().unwrap(), path) {
        Ok(matched) => format!("{} {:?}", matched.operation.name, matched.ids),
        Err(error) => format!("error: {error}"),
    };
    assert_eq!(found, expected, "{request}");
}

#[test]
fn only_ids_are_case_sensitive_and_trailing_slashes_are_ignored() {
    check("GET /devices", "list_devices []");
    check("GET /devices/", "list_devices []");
    check("GET /DEVICES/Dev-1", r#"get_device ["Dev-1"]"#);
    check("PUT /Devices/dev1/", r#"put_device ["dev1"]"#);
    check("DELETE /devices/dev1", r#"delete_device ["dev1"]"#);
}

#[test]
fn ids_are_decoded_once() {
    check("GET /devices/a%2Fb", r#"get_device ["a/b"]"#);
    check("GET /devices/a%252Fb", r#"get_device ["a%2Fb"]"#);
    check("GET /devices/a+b%2b", r#"get_device ["a+b+"]"#);
    check("GET /devices/%F0%9F%90%9D", r#"get_device ["🐝"]"#);
}

#[test]
fn accepts_paths_that_are_encoded_as_a_whole() {
    check("GET /devices%2Fd1", r#"get_device ["d1"]"#);
    check("POST /devices%2fquery", "query []");
    check("PATCH /twins%2Fd1%2Fmodules%2Fm1/", r#"patch_twin ["d1", "m1"]"#);
    check("POST /twins%2Fa%3Ab%2Fmethods", r#"invoke_method ["a:b"]"#);
    check("GET /twins%2Fa%25b", r#"get_twin ["a%b"]"#);
    check("GET /twins%2Fa%2525b", r#"get_twin ["a%25b"]"#);
    check("GET /devices%2Fa%252Fb", r#"get_device ["a%2Fb"]"#);
    check("POST /devices%2Fa%253Ab%2Fmessages%2FdeviceBound", r#"send_c2d ["a:b"]"#);
    check("GET /devices%2Fd1%2Fx", r#"error: path "devices/d1/x" not found"#);
    check("GET /devices%2F%zz", r#"error: invalid percent-encoding in the path: "devices%2F%zz""#);
    check("GET /devices%2Fd1%2F%2F", r#"error: path "devices/d1//" not found"#);
}

#[test]
fn all_valid_id_characters_can_be_encoded() {
    let id = "azAZ09-:.+%_#*?!(),=@$'";
    let encoded: String = id.bytes().map(|b| format!("%{b:02x}")).collect();
    check(&format!("GET /devices/{encoded}"), &format!("get_device [{id:?}]"));
}

#[test]
fn refuses_invalid_percent_encoding() {
    for bad in ["%", "%4", "%zz", "a%4", "%c3%28", "%ff"] {
        let text = format!("error: invalid percent-encoding in the path: {bad:?}");
        check(&format!("GET /devices/{bad}"), &text);
    }
}

#[test]
fn fixed_names_have_priority_only_for_their_method() {
    check("POST /devices/query", "query []");
    check("GET /devices/query", r#"get_device ["query"]"#);
    check("GET /jobs/v2", r#"get_transfer ["v2"]"#);
    check("POST /jobs/create", "create_transfer []");
}

#[test]
fn edge_hub_paths_contain_its_ids() {
    for edge_hub in ["$edgeHub", "%24edgeHub"] {
        let request = format!("PUT /devices/gw1/modules/{edge_hub}/putModuleOnBehalfOf");
        check(&request, r#"put_module_below ["gw1", "$edgeHub"]"#);
    }
}

#[test]
fn wrong_methods_return_the_allowed_ones() {
    check("PATCH /devices/d1", "error: method PATCH is not allowed, only GET, PUT, DELETE");
    check("DELETE /devices", "error: method DELETE is not allowed, only GET, POST");
    check("GET /devices/d1/files", "error: method GET is not allowed, only POST");
}

#[test]
fn only_changes_and_keys_are_in_the_audit_log() {
    for (request, expected) in [
        ("POST /policies/p/regenerate", Some(Subject::Hub)),
        ("DELETE /devices/d", Some(Subject::Device)),
        ("GET /policies", Some(Subject::Keys)),
        ("GET /settings", None),
        ("POST /devices/d/messages/events", None),
    ] {
        let (method, path) = request.split_once(' ').unwrap();
        let Ok(matched) = route(&method.parse().unwrap(), path) else { panic!("{request}") };
        assert_eq!(matched.operation.changes, expected, "{request}");
    }
}

#[test]
fn refuses_unknown_paths() {
    for path in ["/", "/device", "/devices//", "/devices/d1/x", "//devices", "/twins"] {
        let shown = path.trim_start_matches('/').trim_end_matches('/');
        let Err(RouteError::UnknownPath(echoed)) = route(&Method::GET, path) else {
            panic!("{path} was found")
        };
        assert!(echoed.contains(shown), "{path}");
    }
}

#[test]
fn shortens_long_paths_in_errors() {
    let path = format!("/{}", "x".repeat(5000));
    let Err(error) = route(&Method::GET, &path) else { panic!("found") };
    assert!(error.to_string().len() < 300);
}
