//! Preserves the letter case of HTTP/1.1 header names. Headers contain the names of application properties and of blob
//! metadata, and the C SDK compares `ETag` and other names exactly, but hyper reads and writes only lower case. This
//! layer below hyper keeps the head of each request as it arrived, and changes the case of names in the head of a
//! response. HTTP/2 has only lower-case names.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use hyper::header::HeaderName;
use hyper::{Request, Response};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Size of the read buffer of an HTTP/1.1 connection, and so the longest request head, in bytes. Twice the 4 KiB of the
/// longest token, to leave room for path and headers. hyper accepts no smaller buffer.
pub const HEAD_BYTES_MAX: usize = 8192;
/// Prefixes of headers whose names contain user-defined names, so that their letter case matters.
const CASE_SENSITIVE_PREFIXES: [&str; 2] = ["iothub-app-", "x-ms-meta-"];
/// The first bytes of an HTTP/2 connection (RFC 9113 3.4), for which this layer does nothing.
const HTTP_2: &[u8] = b"PRI ";

/// The head of a request as it arrived. An extension of requests that have a header whose letter case matters.
#[derive(Clone, Default)]
pub struct RequestHead(Arc<[u8]>);

impl RequestHead {
    /// Returns a header's name as the client wrote it, or in lower case if its letter case is unknown.
    pub fn name<'a>(&'a self, name: &'a HeaderName) -> &'a str {
        let name = name.as_str();
        let original = self.0.split(|byte| *byte == b'\n').find_map(|line| {
            let (own, rest) = line.split_at_checked(name.len())?;
            let is_it = own.eq_ignore_ascii_case(name.as_bytes()) && rest.starts_with(b":");
            std::str::from_utf8(own).ok().filter(|_| is_it)
        });
        original.unwrap_or(name)
    }
}

/// Header names of a response in their correct letter case. An extension of responses.
#[derive(Clone)]
pub struct AnswerNames(pub Vec<String>);

/// The state that a connection's requests and its stream share. Cheap to clone.
#[derive(Clone, Default)]
pub struct HeaderCase(Arc<Mutex<Names>>);

#[derive(Default)]
struct Names {
    /// Bytes that arrived since the last response, up to [`HEAD_BYTES_MAX`].
    request: Vec<u8>,
    /// hyper has parsed the head of the request, so all further bytes belong to its body.
    is_taken: bool,
    /// Names by their lower-case form. Empty if the response does not need another letter case.
    answer: HashMap<Vec<u8>, String>,
}

impl HeaderCase {
    /// Adds the [`RequestHead`] to a request that needs it.
    pub fn on_request<B>(&self, request: &mut Request<B>) {
        let mut names = self.0.lock();
        names.is_taken = true;
        let head = std::mem::take(&mut names.request);
        let mut headers = request.headers().keys();
        if headers
            .any(|name| CASE_SENSITIVE_PREFIXES.iter().any(|own| name.as_str().starts_with(own)))
        {
            request.extensions_mut().insert(RequestHead(head.into()));
        }
    }

    /// Takes the [`AnswerNames`] out of a response.
    pub fn on_answer<B>(&self, answer: &mut Response<B>) {
        if let Some(AnswerNames(names)) = answer.extensions_mut().remove() {
            let names =
                names.into_iter().map(|name| (name.to_ascii_lowercase().into_bytes(), name));
            self.0.lock().answer = names.collect();
        }
    }
}

/// The stream between hyper and the socket.
pub struct HeaderCaseStream<S> {
    stream: S,
    header_case: HeaderCase,
    /// The response head that is being written, after its names were changed.
    head: Vec<u8>,
    written: usize,
}

impl<S> HeaderCaseStream<S> {
    /// `header_case` is shared with the service that answers the connection's requests.
    pub fn new(stream: S, header_case: HeaderCase) -> Self {
        Self { stream, header_case, head: Vec::new(), written: 0 }
    }

    /// Returns the stream, for connections that change to another protocol.
    pub fn into_inner(self) -> S {
        self.stream
    }

    /// Inspects the bytes that hyper writes.
    fn on_write(&mut self, bytes: &[u8]) {
        let mut names = self.header_case.0.lock();
        // The request's body follows after "100 Continue".
        if !bytes.starts_with(b"HTTP/1.1 1") && std::mem::take(&mut names.is_taken) {
            names.request = Vec::new();
        }
        if !names.answer.is_empty()
            && bytes.starts_with(b"HTTP/1.1 ")
            && let Some(end) = bytes.windows(4).position(|end| end == b"\r\n\r\n")
        {
            self.head = bytes[..end + 4].to_vec();
            respell(&mut self.head, &std::mem::take(&mut names.answer));
        }
    }
}

/// Changes the letter case of these names in a head. Its length stays the same.
fn respell(head: &mut [u8], names: &HashMap<Vec<u8>, String>) {
    for line in head.split_mut(|byte| *byte == b'\n') {
        let length = line.iter().position(|byte| *byte == b':').unwrap_or(0);
        if let Some(name) = names.get(&line[..length].to_ascii_lowercase()) {
            line[..length].copy_from_slice(name.as_bytes());
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HeaderCaseStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let mut names = self.header_case.0.lock();
        if !names.is_taken && !names.request.starts_with(HTTP_2) {
            let arrived = &buffer.filled()[before..];
            let room = HEAD_BYTES_MAX.saturating_sub(names.request.len());
            names.request.extend_from_slice(&arrived[..arrived.len().min(room)]);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HeaderCaseStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        // hyper writes a whole head from one buffer.
        let Some(first) = bytes.iter().position(|bytes| !bytes.is_empty()) else {
            return Pin::new(&mut this.stream).poll_write_vectored(cx, bytes);
        };
        if this.head.is_empty() {
            this.on_write(&bytes[first]);
        }
        if this.head.is_empty() {
            return Pin::new(&mut this.stream).poll_write_vectored(cx, bytes);
        }
        let head = &this.head[this.written..];
        let head = &head[..head.len().min(bytes[first].len())];
        let mut parts = vec![IoSlice::new(head), IoSlice::new(&bytes[first][head.len()..])];
        parts.extend_from_slice(&bytes[first + 1..]);
        let count = ready!(Pin::new(&mut this.stream).poll_write_vectored(cx, &parts))?;
        this.written += count.min(head.len());
        if this.written == this.head.len() {
            (this.head, this.written) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    async fn answer(names: &[&str], writes: &[&str], pipe: usize) -> String {
        let (mut client, server) = duplex(pipe);
        let header_case = HeaderCase::default();
        let mut stream = HeaderCaseStream::new(server, header_case.clone());
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let mut response = Response::new(());
        response.extensions_mut().insert(AnswerNames(names));
        header_case.on_answer(&mut response);
        let write = async {
            for text in writes {
                stream.write_all(text.as_bytes()).await.unwrap();
            }
            drop(stream);
        };
        let mut read = String::new();
        tokio::join!(write, async { client.read_to_string(&mut read).await.unwrap() });
        read
    }

    #[tokio::test]
    async fn the_names_of_an_answer_are_written_as_it_wants_them() {
        let first = "HTTP/1.1 200 OK\r\netag: \"etag: 1\"\r\nx: etag\r\niothub-app-ab: a\r\n\r\netag: x\r\n";
        let spelled = "HTTP/1.1 200 OK\r\nETag: \"etag: 1\"\r\nx: etag\r\niothub-app-aB: a\r\n\r\netag: x\r\n";
        let names = ["ETag", "iothub-app-aB", "Missing"];
        for pipe in [1, 7, 50, 4096] {
            let second = "HTTP/1.1 200 OK\r\netag: 2\r\n\r\n";
            let read = answer(&names, &["rest of another", first, second], pipe).await;
            assert_eq!(read, format!("rest of another{spelled}{second}"), "{pipe}");
        }
    }

    #[tokio::test]
    async fn a_request_knows_its_names_as_they_arrived() {
        let (mut client, server) = duplex(4096);
        let header_case = HeaderCase::default();
        let mut stream = HeaderCaseStream::new(server, header_case.clone());
        for name in ["iothub-app-Room", "IoTHub-App-room", "iothub-app-ROOM"] {
            let head = format!("POST / HTTP/1.1\r\nX: {name}x\r\n{name}: 1\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            stream.read_exact(&mut vec![0; head.len()]).await.unwrap();
            let mut request = Request::builder().header(name, "1").body(()).unwrap();
            header_case.on_request(&mut request);
            stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n").await.unwrap();
            client.write_all(b"iothub-app-rOOM: body").await.unwrap();
            stream.read_exact(&mut [0; 21]).await.unwrap();
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            let known = request.extensions().get::<RequestHead>().unwrap();
            assert_eq!(known.name(&HeaderName::from_static("iothub-app-room")), name);
            assert_eq!(known.name(&HeaderName::from_static("iothub-app")), "iothub-app");
        }
    }

    #[test]
    fn fuzz_heads() {
        let samples = [
            "HTTP/1.1 200 OK\r\netag: 1\r\niothub-app-ab: \u{e9}\r\n\r\netag: x\r\n",
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 204 \r\nETAG:\r\n\r\n",
            "POST / HTTP/1.1\r\nIoTHub-App-aB: 1\r\niothub-app-ab\r\n\r\n",
        ];
        let name = HeaderName::from_static("iothub-app-ab");
        fuzzer::fuzz(&samples, 20_000, |head| {
            assert!(RequestHead(head.into()).name(&name).eq_ignore_ascii_case(name.as_str()));
            let mut response = Response::new(());
            response
                .extensions_mut()
                .insert(AnswerNames(vec!["ETag".into(), "iothub-app-aB".into()]));
            let mut stream = HeaderCaseStream::new((), HeaderCase::default());
            stream.header_case.on_answer(&mut response);
            stream.on_write(head);
            assert!(stream.head.eq_ignore_ascii_case(&head[..stream.head.len()]));
        });
    }
}
