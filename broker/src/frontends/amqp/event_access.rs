//! Access of clients to event logs: receivers and `$management` requests.

use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, ready};
use ironhub_wire::amqp::{Attach, Error, LinkId, condition};
use tokio::io::{AsyncRead, AsyncWrite};

use super::connection::ClientConnection;
use super::links::Link;
use super::requests::{Request, Response};
use super::{address, eventhub};

/// Maximum number of event receivers of a connection.
const RECEIVERS_MAX: usize = 256;

impl<S: AsyncRead + AsyncWrite + Unpin> ClientConnection<S> {
    /// Whether the address is an event hub, or a partition or publisher of one.
    pub(super) fn is_event_hub(&self, address: &str) -> bool {
        let events = &self.context.options.events;
        let entity = address::relative(address).split('/').next().unwrap_or_default();
        address::is_built_in(address) || eventhub::find(events, entity).is_some()
    }

    /// Opens an event receiver, if the tokens of the connection permit it.
    pub(super) fn open_receiver(
        &mut self,
        link: LinkId,
        entity: &str,
        group: &str,
        partition: &str,
        attach: &Attach,
    ) -> Result<(), Error> {
        let built_in = &self.context.options.events;
        let found = eventhub::find(built_in, entity);
        let mut paths = eventhub::paths(&**found.as_ref().unwrap_or(built_in), group, partition);
        if found.is_none() {
            // The token for a misspelled name is valid only for that name.
            paths.push(format!("{entity}/ConsumerGroups/{group}/Partitions/{partition}"));
        }
        self.authorize(&paths)?;
        let Some(events) = found else {
            let text = eventhub::missing("event hub", entity);
            return Err(Error::new(condition::NOT_FOUND, text));
        };
        let receivers = self.links.values().filter(|link| matches!(link, Link::Receiver(_)));
        if receivers.count() >= RECEIVERS_MAX {
            let text =
                format!("too many event receivers, the maximum is {RECEIVERS_MAX} per connection");
            return Err(Error::new(condition::RESOURCE_LIMIT_EXCEEDED, text));
        }
        let router = &self.context.options.router;
        let receiver = eventhub::attach(&events, built_in, router, attach, group, partition)?;
        self.links.insert(link, Link::Receiver(Box::new(receiver)));
        Ok(())
    }

    /// Handles a `$management` request. If the tokens of the connection do not permit it, the request may contain its
    /// own token, because the Java SDK sends none to `$cbs` (service-protocols.md 4.3).
    pub(super) fn answer_management(
        &mut self,
        request: &Request,
    ) -> LocalBoxFuture<'static, Response> {
        let answer = match (self.try_management(request), request.text("security_token")) {
            (Err(_), Some(token)) => match self.on_token_in_request(token) {
                Ok(()) => self.try_management(request),
                Err(refused) => return ready(refused).boxed_local(),
            },
            (answer, _) => answer,
        };
        let unauthorized = Some(condition::UNAUTHORIZED_ACCESS);
        answer.unwrap_or_else(|error| {
            ready(Response::error(401, unauthorized, &error.to_string())).boxed_local()
        })
    }

    /// Handles the request with the tokens of the connection. Clients without access to any event hub do not learn
    /// which ones exist.
    fn try_management(
        &self,
        request: &Request,
    ) -> Result<LocalBoxFuture<'static, Response>, Error> {
        match eventhub::requested_log(request, &self.context.options.events) {
            Err(refusal) => {
                // The token for a misspelled name is valid only for that name.
                let name = address::relative(request.text("name").unwrap_or_default());
                self.authorize(&[format!("{name}/$management")])
                    .or_else(|_| self.authorize_management())?;
                Ok(ready(refusal).boxed_local())
            }
            Ok(source) => {
                self.authorize(&eventhub::management_paths(&*source))?;
                Ok(eventhub::answer(request, &*source))
            }
        }
    }

    /// Whether the client may read the properties of any event log. Each request is checked again.
    pub(super) fn authorize_management(&self) -> Result<(), Error> {
        let events = &self.context.options.events;
        let mut paths = eventhub::management_paths(&**events);
        paths.extend(events.others().iter().map(|name| format!("{name}/$management")));
        self.authorize(&paths)
    }
}
