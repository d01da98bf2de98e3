//! Each invalid request returns the correct error and changes nothing.

use super::*;
use crate::frontends::http::body::JSON_BODY_BYTES_MAX;

/// Requests without a token get the token of the owner.
async fn check(request: &str, body: &str, expected: &str) {
    let http = Frontend::new().await;
    http.ask("PUT /devices/d1", "{}").await;
    let before = http.ask("GET /devices", "").await.body;
    let answer = if request.contains("Authorization") {
        http.ask_with(request, body).await
    } else {
        http.ask(request, body).await
    };
    assert_eq!(answer.summary(), expected, "{request} {}", &body[..body.len().min(80)]);
    assert_eq!(http.ask("GET /devices", "").await.body, before, "{request}");
}

#[test]
fn refuses_invalid_devices() {
    run(|| async {
        for body in ["", "{", "[]", "17", r#"{"deviceId":7}"#, r#"{"parentScopes":{}}"#] {
            check("PUT /devices/new", body, "400 400004").await;
            check("PUT /devices/d1\nIf-Match: *", body, "400 400004").await;
        }
        for body in [
            r#"{"deviceId":"other"}"#,
            r#"{"status":"sleeping"}"#,
            r#"{"authentication":{"type":"password"}}"#,
            r#"{"authentication":{"symmetricKey":{"primaryKey":"not base64"}}}"#,
            r#"{"authentication":{"symmetricKey":{"primaryKey":"c2hvcnQ="}}}"#,
            r#"{"authentication":{"type":"selfSigned"}}"#,
        ] {
            check("PUT /devices/new", body, "400 400004").await;
        }
        let reason = format!(r#"{{"statusReason":"{}"}}"#, "r".repeat(129));
        check("PUT /devices/new", &reason, "400 400004").await;
    });
}

#[test]
fn limits_the_size_of_bodies() {
    run(|| async {
        let padded = |bytes: usize| {
            let frame = r#"{"x":""}"#.len();
            format!(r#"{{"x":"{}"}}"#, "y".repeat(bytes - frame))
        };
        check("PUT /devices/new", &padded(JSON_BODY_BYTES_MAX + 1), "413 413001").await;
        let http = Frontend::new().await;
        let largest = padded(JSON_BODY_BYTES_MAX);
        assert_eq!(largest.len(), JSON_BODY_BYTES_MAX);
        assert_eq!(http.ask("PUT /devices/new", &largest).await.summary(), "200");
    });
}

#[test]
fn refuses_invalid_ids() {
    run(|| async {
        for id in ["a%20b", "a%2Fb", "a%00b", "%F0%9F%90%9D", "%zz", "a%", "%ff", "a&b", "a%5Cb"] {
            check(&format!("GET /devices/{id}"), "", "400 400004").await;
            check(&format!("PUT /devices/{id}"), "{}", "400 400004").await;
            check(&format!("DELETE /devices/{id}"), "", "400 400004").await;
        }
        check(&format!("PUT /devices/{}", "a".repeat(129)), "{}", "400 400004").await;
        check(&format!("GET /devices/{}", "a".repeat(128)), "", "404 404001").await;
    });
}

#[test]
fn refuses_unknown_paths_and_methods() {
    run(|| async {
        check("GET /", "", "404 404000").await;
        check("GET /device/d1", "", "404 404000").await;
        check("GET /devices/d1/unknown", "", "404 404000").await;
        check("PATCH /devices/d1", "{}", "405 405000").await;
        check("GET /devices?top=many", "", "400 400004").await;
    });
}

#[test]
fn refuses_websocket_upgrades_without_a_handler() {
    run(|| async {
        let headers = "Connection: Upgrade\nUpgrade: WebSocket";
        check(&format!("GET /$iothub/websocket\n{headers}"), "", "501 501000").await;
        check("GET /$iothub/websocket", "", "501 501000").await;
        // Other upgrades may be ignored (RFC 9110 7.8).
        check("GET /devices\nConnection: Upgrade\nUpgrade: h2c", "", "200").await;
    });
}

#[test]
fn refuses_invalid_tokens() {
    run(|| async {
        let good = token("iothubowner");
        let (head, tail) = good.split_once("sig=").unwrap();
        let forged = format!("{head}sig=A{}", &tail[1..]);
        for bad in [
            "Bearer abc".to_owned(),
            "SharedAccessSignature".to_owned(),
            "SharedAccessSignature nonsense".to_owned(),
            good.replace("skn=iothubowner", "skn=nobody"),
            forged,
            scoped_token("iothubowner", HOST, 1_000_000_000),
            scoped_token("iothubowner", "other.example.test", FAR_FUTURE),
            // The token of a device, which belongs to no policy.
            scoped_token("", &format!("{HOST}/devices/d1"), FAR_FUTURE),
            format!("SharedAccessSignature {}", "x".repeat(5000)),
        ] {
            for request in
                ["GET /devices", "GET /devices/d1", "PUT /devices/new", "DELETE /devices/d1"]
            {
                check(&format!("{request}\nAuthorization: {bad}"), "{}", "401 401003").await;
            }
        }
        let http = Frontend::new().await;
        assert_eq!(http.ask_with("GET /devices", "").await.summary(), "401 401003");
        let other = good.replace("skn=iothubowner", "skn=nobody");
        let two = format!("GET /devices\nAuthorization: {good}\nAuthorization: {other}");
        assert_eq!(http.ask_with(&two, "").await.summary(), "401 401003");
        let twice = format!("GET /devices\nAuthorization: {good}\nAuthorization: {good}");
        // As Azure IoT Explorer sends it.
        assert_eq!(http.ask_with(&twice, "").await.summary(), "200");
    });
}

#[test]
fn operations_require_their_permission() {
    run(|| async {
        for (policy, read, write) in [
            ("iothubowner", true, true),
            ("registryReadWrite", true, true),
            ("registryRead", true, false),
            ("service", false, false),
            ("device", false, false),
        ] {
            let http = Frontend::new().await;
            http.ask("PUT /devices/d1", "{}").await;
            for (request, allowed) in [
                ("GET /devices", read),
                ("GET /devices/d1", read),
                ("PUT /devices/d1\nIf-Match: *", write),
                ("DELETE /devices/d1", write),
            ] {
                let request = format!("{request}\nAuthorization: {}", token(policy));
                let summary = http.ask_with(&request, "{}").await.summary();
                assert_eq!(summary == "401 401002", !allowed, "{policy} {request}: {summary}");
                assert_eq!(summary.starts_with('2'), allowed, "{policy} {request}: {summary}");
            }
        }
    });
}

#[test]
fn the_scope_of_a_token_limits_its_paths() {
    run_http(async |http| {
        http.ask("PUT /devices/d1", "{}").await;
        http.ask("PUT /devices/d10", "{}").await;
        for (scope, request, expected) in [
            ("/devices", "GET /devices", "200"),
            ("/devices", "GET /devices/d1", "200"),
            ("/devices/d1", "GET /devices/d1", "200"),
            ("/devices/d1", "GET /devices/d10", "401 401002"),
            ("/devices/d1", "GET /devices", "401 401002"),
            ("/twins", "GET /devices", "401 401002"),
        ] {
            let token = scoped_token("iothubowner", &format!("{HOST}{scope}"), FAR_FUTURE);
            let answer = http.ask_with(&format!("{request}\nAuthorization: {token}"), "").await;
            assert_eq!(answer.summary(), expected, "{scope} {request}");
        }
    });
}

#[test]
fn a_token_for_one_id_permits_no_bulk_requests() {
    run_http(async |http| {
        for (scope, request) in [
            ("/devices/query", "POST /devices/query"),
            ("/devices/keys", "POST /devices/keys/regenerate"),
            ("/configurations/testQueries", "POST /configurations/testQueries"),
            ("/jobs/v2/query", "GET /jobs/v2/query"),
        ] {
            for (scope, is_refused) in [(scope, true), ("", false)] {
                let token = scoped_token("iothubowner", &format!("{HOST}{scope}"), FAR_FUTURE);
                let answer = http.ask_with(&format!("{request}\nAuthorization: {token}"), "").await;
                let summary = answer.summary();
                assert_eq!(summary == "401 401002", is_refused, "{scope} {request}: {summary}");
            }
        }
    });
}
