"""The commands of docs/features/provisioning.md work as they are written."""

from pages import PREPARE, SDK, Terminals, blocks, copy_examples


def test_page_leads_to_the_first_message(new_hub, tmp_path):
    hub = new_hub(data=tmp_path / "data").start()
    hub.device("dev1")
    copy_examples(tmp_path)
    variables, one, keys, certificates, refused, issued = blocks("docs/features/provisioning.md")
    shell = f"{PREPARE}PATH={SDK}/venv/bin:$PATH\n{variables}"
    with Terminals(tmp_path) as terminals:
        assert blocks("docs/features/provisioning.md", "text")[0] in terminals.run(shell + one)
        assert terminals.run(shell + keys).count("sent a message") == 3
        assert "cam-1 is assigned" in terminals.run(shell + certificates)
        assert "not_enrolled" in terminals.run(shell + refused)
        assert "sn-001 sent a message with batch/sn-001.pem" in terminals.run(shell + issued)
        assert terminals.run("ironhub query \"SELECT deviceId FROM devices WHERE tags.series = 'a'\"").count("sn-") == 3
    assert sorted(file.name for file in (tmp_path / "batch").iterdir()) == [
        "sn-001.csr",
        "sn-001.key",
        "sn-001.pem",
        "sn-002.csr",
        "sn-002.key",
    ]
    assert "BEGIN CERTIFICATE" in (tmp_path / "devices-ca.pem").read_text()
