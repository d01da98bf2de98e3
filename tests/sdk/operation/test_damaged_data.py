"""Damaged data of a hub of one node, which has no other copy."""

import os
import subprocess

import pytest

from hub_process import HubProcess
from waiting import until


# RocksDB notices some damage when it opens the database, and other damage at the first read.
@pytest.mark.parametrize("divisor", [4, 8])
def test_hub_without_its_system_partition_says_what_to_do(tmp_path, divisor):
    hub = HubProcess(tmp_path / "data", tmp_path / "log").start()
    try:
        assert hub.terminate() == 0
        tables = {table.name: bytearray(table.read_bytes()) for table in (hub.data / "state").glob("*.sst")}
        for name, table in tables.items():
            table[len(table) // divisor] ^= 0xFF
            (hub.data / "state" / name).write_bytes(table)
        hub.start(wait=False)
        until(lambda: "partition system has stopped on this node" in hub.admin("/health/ready")[1], hub.tail)
        assert hub.admin("/health/ready")[0] == 503 and hub.alive()
        status = subprocess.run(
            [os.environ["IRONHUB_BIN"], "cluster", "status", "--data-dir", hub.data],
            capture_output=True,
            text=True,
            check=False,
        )
        assert status.returncode == 1 and "restore the data directory from a backup" in status.stderr, status
        assert "restore the data directory from a backup" in hub.log.read_text()
        kept = hub.data / "state.damaged-1"
        assert all((kept / name).read_bytes() == table for name, table in tables.items()), "a damaged table was deleted"
    finally:
        hub.stop()
