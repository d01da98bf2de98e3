"""The dialog that deletes the link to another hub keeps its promise."""

from browser import chromium, new_person, owner  # noqa: F401
from enrollments import Enrollment
from test_cli_questions import expect_question
from test_provisioning_hubs import OTHER, OWN, hub, other  # noqa: F401


def test_unlinked_hub_keeps_its_devices_and_gets_no_more(hub, other, owner):  # noqa: F811
    group = Enrollment(hub, group=True, iotHubs=[OTHER])
    device = group.device()
    device.register()
    Enrollment(hub, iotHubs=[OWN]).device().register()
    expect_question(hub, f"enrollment hub delete {OTHER}", f"{OTHER} has 1 device from this hub.")
    owner.open("provisioning?tab=hubs")
    owner.click(f"Delete the link to {OTHER}")
    owner.sees("No further device is assigned to this hub. Its devices keep their identity there.", "dialog")
    owner.sees(
        "It has 1 device from this hub. Enrollments that permit no other hub can then register no device.", "dialog"
    )
    owner.submit("Delete")
    group.device().expect_refusal(400208, "no_hub")
    assert other.registry.get(device.id).status == 200
