"""A device that registers itself and sends a message. Usage: provision.py ID KEY, or provision.py ID CERTIFICATE PRIVATE_KEY

HUB_HOST and ID_SCOPE are the same for all devices; `ironhub enrollment status` shows them.
"""

import os
import sys
from pathlib import Path

from azure.iot.device import X509, IoTHubDeviceClient, ProvisioningDeviceClient

registration_id, *credentials = sys.argv[1:]
trust = {"server_verification_cert": Path(os.environ["HUB_CA"]).read_text()}
if len(credentials) == 1:
    method, secret = "create_from_symmetric_key", {"symmetric_key": credentials[0]}
else:
    method, secret = "create_from_x509_certificate", {"x509": X509(*credentials)}

provisioning = getattr(ProvisioningDeviceClient, method)(
    provisioning_host=os.environ["HUB_HOST"],
    id_scope=os.environ["ID_SCOPE"],
    registration_id=registration_id,
    **secret,
    **trust,
)
result = provisioning.register()
if result.status != "assigned":
    sys.exit(f"{registration_id} is {result.status}")
state = result.registration_state
print(f"{state.device_id} is assigned to {state.assigned_hub}")

client = getattr(IoTHubDeviceClient, method)(hostname=state.assigned_hub, device_id=state.device_id, **secret, **trust)
client.send_message("first message")
print("sent a message; the desired properties are", client.get_twin()["desired"])
client.shutdown()
