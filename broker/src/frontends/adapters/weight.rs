//! Limits the memory for requests without a response, for each device and each stream.

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::Notify;

use crate::net::Login;
use crate::net::admission::Held;

/// Maximum number of unanswered requests of a device.
pub(super) const REQUESTS_MAX: usize = 64;
/// Maximum size of the unanswered requests of a device: two of the largest messages, so that one can be sent while
/// another is stored.
pub(super) const DEVICE_BYTES_MAX: usize = 512 * 1024;
/// Memory that a request needs beside its content.
const REQUEST_BYTES: usize = 512;
/// Size of the unanswered requests at which the hub stops reading from the adapter. Enough for 32 busy devices.
const STREAM_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The unanswered requests of all devices of a stream.
#[derive(Default)]
pub(super) struct StreamLoad {
    bytes: Cell<usize>,
    reduced: Notify,
    /// Counts the requests as memory of the connection, too.
    login: Login,
}

impl StreamLoad {
    /// A stream of the connection with this login.
    pub(super) fn new(login: Login) -> Self {
        Self { login, ..Self::default() }
    }

    /// Waits until the hub may read more requests.
    pub(super) async fn has_room(&self) {
        while self.bytes.get() >= STREAM_BYTES_MAX {
            self.reduced.notified().await;
        }
    }
}

/// The unanswered requests of a device.
#[derive(Default)]
pub(super) struct DeviceLoad {
    requests: Cell<usize>,
    bytes: Cell<usize>,
}

/// The share of one request, from its arrival to its response.
pub(super) struct Weight {
    bytes: usize,
    _held: Held,
    device: Rc<DeviceLoad>,
    stream: Rc<StreamLoad>,
}

impl Weight {
    /// Returns `None` if the device has too many unanswered requests. A single request is always accepted.
    pub(super) fn admit(
        bytes: usize,
        device: &Rc<DeviceLoad>,
        stream: &Rc<StreamLoad>,
    ) -> Option<Self> {
        let requests = device.requests.get();
        let waiting = device.bytes.get();
        if requests >= REQUESTS_MAX || (requests > 0 && waiting + bytes > DEVICE_BYTES_MAX) {
            return None;
        }
        device.requests.set(requests + 1);
        device.bytes.set(waiting + bytes);
        stream.bytes.set(stream.bytes.get() + bytes);
        let _held = stream.login.hold(bytes + REQUEST_BYTES);
        Some(Self { bytes, _held, device: device.clone(), stream: stream.clone() })
    }
}

impl Drop for Weight {
    fn drop(&mut self) {
        self.device.requests.update(|requests| requests - 1);
        self.device.bytes.update(|bytes| bytes - self.bytes);
        self.stream.bytes.update(|bytes| bytes - self.bytes);
        self.stream.reduced.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_has_limits_for_number_and_size() {
        let device = Rc::default();
        let stream = Rc::default();
        let admit = |bytes| Weight::admit(bytes, &device, &stream);
        let large = admit(2 * DEVICE_BYTES_MAX);
        assert!(large.is_some(), "a single request is always accepted");
        assert!(admit(1).is_none());
        drop(large);
        let small: Vec<_> = std::iter::from_fn(|| admit(1)).collect();
        assert_eq!(small.len(), REQUESTS_MAX);
        drop(small);
        assert_eq!((device.bytes.get(), stream.bytes.get()), (0, 0));
    }

    #[tokio::test]
    async fn a_stream_is_read_again_when_requests_are_answered() {
        let stream = Rc::default();
        let load = |bytes| Weight::admit(bytes, &Rc::default(), &stream);
        let requests = [load(STREAM_BYTES_MAX), load(1)];
        let mut room = std::pin::pin!(stream.has_room());
        assert!(futures_util::poll!(room.as_mut()).is_pending());
        drop(requests);
        room.await;
    }
}
