"""A device that exchanges its key for a certificate, and sends a message with it. Usage: request_certificate.py ID KEY FOLDER

It reads FOLDER/ID.csr and FOLDER/ID.key, and writes FOLDER/ID.pem. The SDK cannot send a certificate request, so it registers over HTTPS.
"""

import base64
import hmac
import json
import os
import ssl
import sys
import time
from pathlib import Path
from urllib.parse import quote
from urllib.request import Request, urlopen

from azure.iot.device import X509, IoTHubDeviceClient

registration_id, key, folder = sys.argv[1:]
request_file, key_file, chain_file = (Path(folder, f"{registration_id}.{suffix}") for suffix in ("csr", "key", "pem"))
resource = f"{os.environ['ID_SCOPE']}/registrations/{registration_id}"
scope, expiry = quote(resource, safe=""), int(time.time()) + 300
signature = base64.b64encode(hmac.digest(base64.b64decode(key), f"{scope}\n{expiry}".encode(), "sha256"))
headers = {
    "Authorization": f"SharedAccessSignature sr={scope}&sig={quote(signature, safe='')}&se={expiry}&skn=registration",
    "Content-Type": "application/json",
}


def call(method, path, body=None):
    url = f"https://{os.environ['HUB_HOST']}/{resource}/{path}?api-version=2025-07-01-preview"
    request = Request(url, body and json.dumps(body).encode(), headers, method=method)
    with urlopen(request, context=ssl.create_default_context(cafile=os.environ["HUB_CA"])) as response:
        return json.load(response)


result = call("PUT", "register", {"registrationId": registration_id, "csr": request_file.read_text()})
while result["status"] == "assigning":
    time.sleep(1)
    result = call("GET", f"operations/{result['operationId']}")
if result["status"] != "assigned":
    sys.exit(f"{registration_id} is {result['status']}")
state = result["registrationState"]
chain_file.write_text(
    "".join(ssl.DER_cert_to_PEM_cert(base64.b64decode(one)) for one in state["issuedCertificateChain"])
)

client = IoTHubDeviceClient.create_from_x509_certificate(
    X509(str(chain_file), str(key_file)),
    state["assignedHub"],
    state["deviceId"],
    server_verification_cert=Path(os.environ["HUB_CA"]).read_text(),
)
client.send_message("first message")
print(f"{state['deviceId']} sent a message with {chain_file}")
client.shutdown()
