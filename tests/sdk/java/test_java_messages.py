"""Tests the unmodified Java service client over AMQP and AMQP over WebSocket: cloud-to-device messages, their feedback,
and file upload notifications."""

import itertools
import time

import pytest

import sas
from java_client import HOSTNAME, JavaError, JavaHub, connection_string
from java_objects import Callback, Class, Constant
from test_java import put
from waiting import until

HUB = JavaHub
QUEUE = 50
PROTOCOLS = ["AMQPS", "AMQPS_WS"]
names = itertools.count(1)


@pytest.fixture(scope="module")
def options(java):
    """Creates client options with the JVM's default trust store, which contains the hub's CA."""

    def make(kind):
        return kind.builder().sslContext(Class(java, "javax.net.ssl.SSLContext").getDefault()).build()

    return make


@pytest.fixture(params=PROTOCOLS)
def sender(request, hub, java, options):
    """A connected messaging client."""
    package = java.sdk.messaging
    client = package.MessagingClient(hub.service, request.param, options(package.MessagingClientOptions))
    client.open()
    yield client
    client.close()


def message(java, body, ack=None, **fields):
    created = java.sdk.messaging.Message(body)
    created.setMessageId(f"j-message-{next(names)}")
    if ack:
        created.setDeliveryAcknowledgement(ack)
    for name, value in fields.items():
        getattr(created, f"set{name}")(value)
    return created


def expect_exception(kind, call, *arguments):
    with pytest.raises(JavaError) as raised:
        call(*arguments)
    assert raised.value.type == kind, raised.value
    return raised.value


def test_messages_are_delivered_to_devices_and_modules(hub, java, sender):
    device = hub.device(f"j-c2d-{next(names)}")
    module = device.add_module("m")
    name = device.id
    java.ask("open", name=name, connectionString=connection_string(device), protocol="AMQPS")
    java.ask("receive", name=name)
    text = module.connection_string.replace("HostName=localhost;", f"HostName={HOSTNAME};")
    java.ask("open", name=f"{name}/m", connectionString=text, protocol="AMQPS")
    java.ask("receive", name=f"{name}/m")
    sent = message(
        java, b"bytes \xc3\xa4", CorrelationId="c-1", UserId="back end", Properties={"k": "v=1&2", "empty": ""}
    )
    assert sender.isOpen()
    sender.send(device.id, sent)
    event = java.event("message", name=name)
    assert (event["body"], event["messageId"], event["correlationId"]) == ("bytes ä", sent.getMessageId(), "c-1")
    assert {"k": "v=1&2", "empty": ""}.items() <= dict(event["app"]).items()
    sender.send(device.id, "m", message(java, "to the module"), 30_000)
    assert java.event("message", name=f"{name}/m")["body"] == "to the module"

    callback = Callback(f"sent to {name}")
    for number in range(3):
        sender.sendAsync(device.id, message(java, f"later {number}"), callback, f"context {number}")
    results = [arguments[0] for arguments in java.calls(callback.name, 3)]
    assert all(result.wasSentSuccessfully() and result.getException() is None for result in results)
    assert sorted(result.getContext() for result in results) == ["context 0", "context 1", "context 2"]
    java.event("message", name=name, body="later 2")
    java.ask("close", name=name)
    java.ask("close", name=f"{name}/m")


def test_refused_message_does_not_detach_the_link(hub, java, sender):
    full, other = hub.device(f"j-full-{next(names)}"), hub.device(f"j-room-{next(names)}")
    callback = Callback(f"sent to {full.id}")
    for number in range(QUEUE):
        sender.sendAsync(full.id, message(java, f"{number}"), callback, None)
    assert all(result.wasSentSuccessfully() for (result,) in java.calls(callback.name, QUEUE))
    expect_exception(
        "IotHubDeviceMaximumQueueDepthExceededException", sender.send, full.id, message(java, "one too many")
    )
    expect_exception("IotHubNotFoundException", sender.send, "j-nobody", message(java, "to nobody"))
    expect_exception("IotHubNotFoundException", sender.send, full.id, "nothing", message(java, "to no module"))
    expect_exception("IotHubMessageTooLargeException", sender.send, other.id, message(java, "x" * 70_000))
    expect_exception(
        "IotHubException", sender.send, other.id, message(java, "late", ExpiryTimeUtc=int(time.time() - 600) * 1000)
    )
    callback = Callback(f"refused for {full.id}")
    sender.sendAsync(full.id, message(java, "one too many"), callback, None)
    (result,) = java.calls(callback.name)[0]
    assert not result.wasSentSuccessfully()
    assert result.getException().kind == "IotHubDeviceMaximumQueueDepthExceededException"
    sender.send(other.id, message(java, "fine"))
    assert (hub.registry.queued(full.id), hub.registry.queued(other.id)) == (QUEUE, 1)
    assert hub.registry.request("DELETE", f"/devices/{full.id}/commands").json["totalMessagesPurged"] == QUEUE
    sender.send(full.id, message(java, "room again"))


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_sending_requires_service_connect(hub, java, options, protocol):
    package = java.sdk.messaging

    def client(text):
        return package.MessagingClient(text, protocol, options(package.MessagingClientOptions))

    wrong = hub.service.rpartition("SharedAccessKey=")[0] + "SharedAccessKey=bm90IHRoZSBrZXk="
    expect_exception("IotHubUnauthorizedException", client(wrong).open)
    # The hub detaches the link of a policy without the right to send. Until then, the SDK reports the client as open.
    reader = client(hub.settings["IRONHUB_POLICY_REGISTRYREAD_CONNECTION_STRING"])
    reader.open()
    until(lambda: not reader.isOpen(), "the hub detaches the link of a policy without the right to send")
    expect_exception("IllegalStateException", reader.send, "j-nobody", message(java, "to nobody"))
    reader.close()


def credential(hub, java):
    parts = sas.parse(hub.settings["IRONHUB_POLICY_SERVICE_CONNECTION_STRING"])
    return java.azure.core.credential.AzureSasCredential(
        sas.token(HOSTNAME, parts["SharedAccessKey"], parts["SharedAccessKeyName"])
    )


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_abandoned_feedback_is_delivered_again(hub, java, options, protocol):
    """The clients use an AzureSasCredential."""
    package = java.sdk.messaging
    device = hub.device(f"j-feedback-{next(names)}")
    sas_credential = credential(hub, java)
    sender = package.MessagingClient(HOSTNAME, sas_credential, protocol, options(package.MessagingClientOptions))
    sender.open()
    answers = [Constant(package.AcknowledgementType, name) for name in ("ABANDON", "COMPLETE")]
    callback = Callback(f"feedback by {protocol}", *answers)
    processor = package.MessageFeedbackProcessorClient(
        HOSTNAME, sas_credential, protocol, callback, options(package.MessageFeedbackProcessorClientOptions)
    )
    processor.start()
    assert processor.isRunning()
    purged, silent = message(java, "purged", "Full"), message(java, "silent", "None")
    late = message(java, "late", "NegativeOnly", ExpiryTimeUtc=int(time.time() * 1000) + 1500)
    for one in (purged, silent, late):
        sender.send(device.id, one)
    until(lambda: hub.registry.queued(device.id) == 2, "one message expires")
    assert hub.registry.request("DELETE", f"/devices/{device.id}/commands").json["totalMessagesPurged"] == 2
    feedback = []

    def records():
        # An abandoned batch is delivered again, so there are more than two records.
        feedback[:] = [
            (record.getOriginalMessageId(), record.getStatusCode(), record.getDeviceId(), record.getDescription())
            for (batch,) in java.calls(callback.name)
            for record in batch.getRecords()
        ]
        return {name for name, *_ in feedback} >= {purged.getMessageId(), late.getMessageId()} and len(feedback) > 2

    until(records, lambda: f"feedback of the purged and the expired message; there is {feedback}")
    # The SDK has no constant for the status `Purged`.
    assert (purged.getMessageId(), "unknown", device.id, "Purged") in feedback
    assert (late.getMessageId(), "expired", device.id, "Expired") in feedback
    assert silent.getMessageId() not in {name for name, *_ in feedback}
    processor.stop()
    sender.close()


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_abandoned_file_notification_is_delivered_again(hub, java, options, protocol):
    package = java.sdk.messaging
    device = hub.device(f"j-upload-{next(names)}")
    answers = [Constant(package.AcknowledgementType, name) for name in ("ABANDON", "COMPLETE")]
    callback = Callback(f"files by {protocol}", *answers)
    processor = package.FileUploadNotificationProcessorClient(
        hub.service, protocol, callback, options(package.FileUploadNotificationProcessorClientOptions)
    )
    processor.start()
    java.ask("open", name=device.id, connectionString=connection_string(device), protocol="HTTPS")
    storage_info = java.ask("uploadUri", name=device.id, blobName="folder/file.txt")
    put(hub, storage_info["uri"], b"12345")
    java.ask("uploadDone", name=device.id, correlationId=storage_info["correlationId"], isSuccess=True)
    (first,), (again,) = java.calls(callback.name, 2)[:2]
    for notification in (first, again):
        assert (notification.getDeviceId(), notification.getBlobName()) == (device.id, f"{device.id}/folder/file.txt")
        assert notification.getBlobSizeInBytes() == 5 and notification.getBlobUri().startswith("https://")
        assert notification.getEnqueuedTimeUtcDate() > 0 and notification.getLastUpdatedTimeDate() > 0
    processor.stop()
    assert not processor.isRunning()
    java.ask("close", name=device.id)
