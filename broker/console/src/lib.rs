//! The files of the web console, as HTTP responses. The hub and `ironhub console` both serve them.
//!
//! Browsers load the files in `assets` as they are. With `IRONHUB_CONSOLE_DIR=broker/console/assets`, they come from the disk,
//! so that a change is visible after a reload. `README.md` of this crate explains their structure.

mod files;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::PathBuf;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    COOKIE, HOST, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use files::FILES;

/// The path of the first page. All other pages and files are below it.
pub const HOME: &str = "/console/";

/// The start of the paths of all files.
pub const ASSETS: &str = "/console/assets/";

/// A hash of all files. It is part of their paths, so browsers can keep them until the hub is upgraded.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
});
/// The compressed files, in the order of [`FILES`].
static COMPRESSED: LazyLock<Vec<Option<Bytes>>> =
    LazyLock::new(|| FILES.iter().map(|(_, text)| compress(text).ok()).collect());
static DIRECTORY: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("IRONHUB_CONSOLE_DIR").map(PathBuf::from));

/// The program that serves the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Server {
    /// A hub, over HTTPS.
    Hub,
    /// `ironhub console`, over HTTP on a loopback address.
    Local,
}

/// Whether a path belongs to the console.
pub fn is_console(path: &str) -> bool {
    path.starts_with(HOME) || path == HOME.trim_end_matches('/')
}

/// Answers a GET request for a path of the console: with a file, or else with the page, which shows the view for its address.
pub fn respond(head: &Parts, server: Server) -> Response<Bytes> {
    let asset = head.uri.path().strip_prefix(ASSETS);
    let mut response = match asset.map(|path| path.split_once('/').unwrap_or_default()) {
        Some((version, name)) => respond_with_file(head, version, name),
        None => respond_with_page(server),
    };
    protect(response.headers_mut());
    // Files that devices have uploaded have the same origin, so scripts must come from the path of the console.
    let scheme = if server == Server::Hub { "https" } else { "http" };
    let host = host(head).filter(|host| !host.starts_with('[') && !host.contains('_'));
    let scripts = host.map_or("'self'".into(), |host| format!("{scheme}://{host}/console/assets/"));
    let policy = format!(
        "default-src 'none'; script-src {scripts}; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    );
    let policy = HeaderValue::try_from(policy).expect("the host has only safe characters");
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, policy);
    response
}

/// Adds the headers that keep a browser from storing a response, from executing it, and from giving it to other sites.
pub fn protect(headers: &mut HeaderMap) {
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    for (name, value) in [
        (CONTENT_SECURITY_POLICY.as_str(), "default-src 'none'; frame-ancestors 'none'; sandbox"),
        (X_CONTENT_TYPE_OPTIONS.as_str(), "nosniff"),
        (REFERRER_POLICY.as_str(), "no-referrer"),
        ("cross-origin-resource-policy", "same-origin"),
    ] {
        let name = http::HeaderName::try_from(name).expect("a valid name");
        headers.insert(name, HeaderValue::from_static(value));
    }
}

/// The host and port that the browser has asked for, if they contain only the characters of names and addresses.
pub fn host(head: &Parts) -> Option<&str> {
    let authority = head.uri.authority().map(|authority| authority.as_str());
    let host = authority.or_else(|| head.headers.get(HOST)?.to_str().ok())?;
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    (!host.is_empty() && host.bytes().all(is_safe)).then_some(host)
}

/// The value of a cookie.
pub fn find_cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    // Other programs on the same host may have set cookies that are not ASCII.
    let pairs = headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|header| header.as_bytes().split(|byte| *byte == b';'));
    let mut pairs = pairs.filter_map(|pair| std::str::from_utf8(pair).ok()?.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

/// Whether a script of the console has sent the request. Browsers set this header, and pages cannot change it.
pub fn is_same_origin(headers: &HeaderMap) -> bool {
    headers.get("sec-fetch-site").is_some_and(|site| site == "same-origin")
}

fn respond_with_page(server: Server) -> Response<Bytes> {
    let assets = format!("/console/assets/{}", *VERSION);
    // Without this list, the browser would find the modules one level of imports after the other.
    let modules = FILES.iter().filter(|(name, _)| name.ends_with(".js"));
    let preload: Vec<_> = modules
        .map(|(name, _)| format!("<link rel=\"modulepreload\" href=\"{assets}/{name}\">"))
        .collect();
    let page = include_str!("../assets/index.html")
        .replace("{preload}", &preload.join("\n"))
        .replace("{assets}", &assets)
        .replace("{server}", if server == Server::Hub { "hub" } else { "local" });
    let mut response = Response::new(page.into());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    response
}

fn respond_with_file(head: &Parts, version: &str, name: &str) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    let Some(index) = FILES.iter().position(|(known, _)| *known == name) else {
        *response.status_mut() = StatusCode::NOT_FOUND;
        return response;
    };
    let kind = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "image/svg+xml",
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if let Some(content) = DIRECTORY.as_ref().and_then(|dir| std::fs::read(dir.join(name)).ok()) {
        return response.map(|_| content.into());
    }
    // During an upgrade, another node may have served the page.
    if version == *VERSION {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("max-age=31536000, immutable"));
    }
    headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
    let encodings = head.headers.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let accepts_gzip =
        encodings.is_some_and(|list| list.split(',').any(|encoding| encoding.trim() == "gzip"));
    let compressed = accepts_gzip.then(|| COMPRESSED[index].clone()).flatten();
    if compressed.is_some() {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response.map(|_| compressed.unwrap_or_else(|| FILES[index].1.into()))
}

fn compress(text: &str) -> std::io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes())?;
    Ok(encoder.finish()?.into())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn list(dir: &Path, prefix: &str) -> Vec<String> {
        let entries = std::fs::read_dir(dir).expect("a directory").flatten();
        let names =
            entries.map(|entry| (entry.path(), format!("{prefix}{}", entry.file_name().display())));
        names
            .flat_map(
                |(path, name)| if path.is_dir() { list(&path, &(name + "/")) } else { vec![name] },
            )
            .collect()
    }

    #[test]
    fn the_program_contains_all_assets_and_they_stay_small() {
        let mut found = list(&Path::new(env!("CARGO_MANIFEST_DIR")).join("assets"), "");
        found.retain(|name| name != "index.html");
        found.sort();
        assert_eq!(found, FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
        assert!(FILES.iter().map(|(_, text)| text.len()).sum::<usize>() < 600_000);
    }

    #[test]
    fn a_host_header_cannot_change_the_policy() {
        for (host, scripts) in [
            ("hub.example.net:8443", "script-src https://hub.example.net:8443/console/assets/;"),
            ("a; script-src *", "script-src 'self';"),
            ("[::1]", "script-src 'self';"),
        ] {
            let request = http::Request::get(HOME).header(HOST, host).body(());
            let response = respond(&request.expect("a request").into_parts().0, Server::Hub);
            let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().expect("ASCII");
            assert!(policy.contains(scripts) && !policy.contains('*'), "{policy}");
        }
    }
}
