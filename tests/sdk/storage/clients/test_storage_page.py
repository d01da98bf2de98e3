"""The commands in the section Clients of docs/features/storage.md work as they are written."""

import pytest

import uploads
from named_hub import TOOLS
from pages import PREPARE, Terminals, block


@pytest.fixture
def terminals(new_hub, tmp_path):
    hub = new_hub(data=tmp_path / "data").start()
    uploads.client(hub.device("dev1"), "log.bin").upload_blob(uploads.CONTENT)
    with Terminals(tmp_path) as terminals:
        yield terminals


def test_rclone_copies_the_uploads_of_devices(terminals, tmp_path):
    terminals.run(PREPARE + block("docs/features/storage.md", "rclone --ca-cert"))
    assert (tmp_path / "uploads/dev1/log.bin").read_bytes() == uploads.CONTENT


def test_pandas_writes_and_reads_a_table(terminals):
    assert "20.5" in terminals.run(
        f"{PREPARE}PATH={TOOLS}/venv/bin:$PATH\n" + block("docs/features/storage.md", "to_parquet")
    )
