//! The Event Hubs SDK for Python (`azure-eventhub` 5) reports only `amqp:link:stolen` to the program. After all other errors it
//! attaches its receiver again without end (azure-sdk-for-python issue 27137), so a program with a wrong consumer group or
//! with checkpoints of another hub would wait for ever.

use ironhub_wire::amqp::{Error, Open, Symbol, condition};

/// The Python SDK gets this multiple of the usual time for its login. Its synchronous client reads one frame of each connection in
/// turn, and waits 0.2 s for each idle one. With 32 partitions, it would never get one back that it has lost.
pub(super) const PYTHON_LOGIN_FACTOR: u32 = 10;

/// Errors that the next attempt gets, too. After others, for example while another node takes over, the SDK must try again:
/// it then continues at its position, which it forgets when its link is stolen.
const PERMANENT: [&str; 3] =
    [condition::ARGUMENT_ERROR, condition::ARGUMENT_OUT_OF_RANGE, condition::NOT_FOUND];

/// Whether the client is this SDK, by its user agent, such as `azsdk-python-eventhubs/5.15.1 (…)`. Programs can put text
/// before it.
pub(super) fn is_python(open: &Open) -> bool {
    let agent = open.properties.as_ref().and_then(|properties| properties.text("user-agent"));
    agent.is_some_and(|agent| agent.contains("azsdk-python-eventhubs/"))
}

/// The error with which the hub refuses a receiver of this SDK. The description stays the same.
pub(super) fn to_reported_error(error: Error) -> Error {
    if PERMANENT.iter().any(|name| error.condition == **name) {
        Error { condition: Symbol::from_static(condition::STOLEN), ..error }
    } else {
        error
    }
}
