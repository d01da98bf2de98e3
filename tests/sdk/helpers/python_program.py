"""A device or module that uses azure-iot-device for Python."""

from azure.iot.device import X509, IoTHubDeviceClient, IoTHubModuleClient, Message, MethodResponse
from azure.storage.blob import BlobClient

from agent import Inbox
from messages import EXPIRY

ATTRIBUTES = {
    "messageId": "message_id",
    "correlationId": "correlation_id",
    "userId": "user_id",
    "contentType": "content_type",
    "contentEncoding": "content_encoding",
    "expiryTimeUtc": "expiry_time_utc",
    "ack": "ack",
}


def python_message(message):
    """Converts a message of messages.py to the SDK's class."""
    made = Message(
        message["body"], message.get("messageId"), message.get("contentEncoding"), message.get("contentType")
    )
    made.correlation_id = message.get("correlationId")
    made.user_id = message.get("userId")
    if "expiryTimeUtc" in message:
        made.expiry_time_utc = EXPIRY
    made.custom_properties = dict(message["app"])
    return made


def method_answer(name, payload):
    """Returns the response of all test clients to a direct method: (status, payload), or None for no response."""
    if name == "silent":
        return None
    status = payload.get("status", 200) if isinstance(payload, dict) else 200
    return status, payload if name == "echo" else {"method": name, "got": payload}


class PythonProgram:
    """The synchronous client with handlers. `certificate` is (certificate file, key file)."""

    def __init__(self, kind, identity, _agent, certificate=None, **options):
        self.hub = identity.hub
        self.identity = identity
        self.messages = self
        self.raw = Inbox(f"C2D message of {kind.name}")
        self.desired = Inbox(f"desired notification of {kind.name}")
        self.calls = Inbox(f"method call of {kind.name}")
        self.unanswered = []
        with open(self.hub.ca, encoding="ascii") as file:
            options = {
                "server_verification_cert": file.read(),
                "websockets": kind.sdk_transport.endswith("-ws"),
                "connection_retry": False,
                **options,
            }
        Client = IoTHubModuleClient if identity.module else IoTHubDeviceClient
        if certificate:
            names = {"module_id": identity.module} if identity.module else {}
            self.client = Client.create_from_x509_certificate(
                X509(*certificate), "localhost", identity.id, **names, **options
            )
        else:
            self.client = Client.create_from_connection_string(identity.connection_string, **options)
        try:
            self.client.connect()
        except Exception:
            self.client.shutdown()
            raise

    def send(self, message):
        self.client.send_message(python_message(message))

    def output(self, name, message):
        self.client.send_message_to_output(python_message(message), name)

    def listen(self):
        self.client.on_message_received = self.raw.put

    def take(self, limit=60):
        found = self.raw.take(limit)
        message = {"body": found.data, "app": dict(found.custom_properties)}
        for name, attribute in ATTRIBUTES.items():
            value = getattr(found, attribute)
            if value is not None:
                message[name] = value
        return message

    def empty(self):
        return self.raw.empty()

    def settle(self, message, outcome="complete"):
        # The SDK acknowledges messages automatically.
        assert outcome == "complete"

    def twin(self):
        return self.client.get_twin()

    def report(self, patch):
        self.client.patch_twin_reported_properties(patch)

    def watch(self):
        self.client.on_twin_desired_properties_patch_received = self.desired.put

    def answer_methods(self):
        def on_call(request):
            answer = method_answer(request.name, request.payload)
            if not answer:
                self.unanswered.append(request)
            self.calls.put({"name": request.name, "payload": request.payload})
            if answer:
                self.client.send_method_response(MethodResponse(request.request_id, *answer))

        self.client.on_method_request_received = on_call

    def respond(self, payload):
        """Answers the oldest call of the method `silent`."""
        self.client.send_method_response(MethodResponse(self.unanswered.pop(0).request_id, 200, payload))

    def upload(self, name, content):
        """Uploads a file as in the samples of the SDK; returns the client of the storage SDK."""
        info = self.client.get_storage_info_for_blob(name)
        blob = storage(self.hub, info)
        uploaded = blob.upload_blob(content)
        assert uploaded["etag"], uploaded
        self.client.notify_blob_upload_status(info["correlationId"], True, 200, "done")
        return blob

    def close(self):
        self.client.shutdown()


def storage(hub, info):
    """Returns a client of azure-storage-blob for the URL in the response to an upload request."""
    url = f"https://{info['hostName']}/{info['containerName']}/{info['blobName']}{info['sasToken']}"
    return BlobClient.from_blob_url(url, connection_verify=hub.ca, max_single_put_size=1 << 20, max_block_size=1 << 19)
