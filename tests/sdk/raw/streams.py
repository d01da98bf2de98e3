"""Ends connections of asyncio."""

from contextlib import suppress


def abort(writer):
    """Ends a connection at once, without sending what waits. It may be closed already."""
    transport = writer.transport
    # Python 3.11.2, as in Debian 12, raises this error for a TLS connection that both sides have closed.
    with suppress(AttributeError):
        transport.abort()
