"""Jobs and imports continue when the leader of the system partition moves or dies, and handle each device once."""

import itertools
import json

import pytest

from chosen_nodes import ChosenNodesHub, Move
from transfers import ENDED, container, create, import_errors, import_lines, read_lines, wait_for_job
from waiting import until

HUB = ChosenNodesHub
DEVICES = 2000
names = itertools.count(1)


@pytest.fixture(params=Move.KINDS)
def move(hub, request):
    yield Move(hub, 0, request.param)
    hub.start()


def interrupt(move, path, has_begun):
    """Moves the leader once a job has begun, and waits for its end. Returns the job, and whether it still ran at the move."""

    def read():
        answer = move.hub.at(3).registry.request("GET", path)
        assert answer.status == 200, answer
        return answer.json

    until(lambda: has_begun(read()), lambda: f"the first progress of {read()}")
    # A kill takes effect at once, but a transfer takes time.
    is_interrupted = move.kind == "kill" and read()["status"] not in ENDED
    move()
    is_interrupted |= read()["status"] not in ENDED
    until(lambda: read()["status"] in ENDED, lambda: f"the end of {read()}")
    return read(), is_interrupted


def repeat_until_interrupted(move, attempt):
    """Repeats an attempt with more devices if its job has ended before the move."""
    for count in (DEVICES, DEVICES * 3, DEVICES * 9):
        if attempt(f"run{next(names)}", count):
            return
        move.prepare()
    raise AssertionError("each job ended before the move")


def export(hub, client, uri, run):
    """Returns the exported devices with the tag `run`."""
    job_id = create(hub, type="export", outputBlobContainerUri=uri, outputBlobName="export.txt")["jobId"]
    assert wait_for_job(hub, job_id)["status"] == "completed"
    return [line for line in read_lines(client, "export.txt") if line["tags"]["run"] == run]


def test_import_handles_each_line_once(hub, move):
    def attempt(run, count):
        client, uri = container(hub.at(3))
        # A second attempt to create a device fails, and so does the update of a missing one.
        lines = [
            {"id": f"{run}-{n}", "importMode": "create" if n % 10 else "update", "tags": {"run": run}}
            for n in range(count)
        ]
        client.upload_blob("devices.txt", "\n".join(map(json.dumps, lines)).encode())
        job_id = create(hub.at(2), type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)["jobId"]
        job, is_interrupted = interrupt(move, f"/jobs/{job_id}", lambda job: job["progress"])
        assert (job["status"], job["processedCount"], job["failedCount"]) == ("completed", count, count // 10), job
        assert [error["line"] for error in import_errors(client)] == list(range(1, count, 10))
        exported = export(hub.at(2), client, uri, run)
        assert sorted(line["id"] for line in exported) == sorted(
            line["id"] for line in lines if line["importMode"] == "create"
        )
        return is_interrupted

    repeat_until_interrupted(move, attempt)


def test_job_updates_each_twin_once(hub, move):
    def attempt(run, count):
        client, uri = container(hub.at(3))
        import_lines(hub.at(3), [{"id": f"{run}-{n}", "tags": {"run": run}} for n in range(count)])
        body = {
            "type": "scheduleUpdateTwin",
            "queryCondition": f"tags.run = '{run}'",
            "updateTwin": {"properties": {"desired": {"on": 1}}},
        }
        assert hub.at(2).registry.request("PUT", f"/jobs/v2/{run}", body).status == 200
        job, is_interrupted = interrupt(
            move, f"/jobs/v2/{run}", lambda job: job["deviceJobStatistics"]["succeededCount"]
        )
        statistics = job["deviceJobStatistics"]
        assert (job["status"], statistics["deviceCount"], statistics["succeededCount"]) == (
            "completed",
            count,
            count,
        ), job
        desired = [line["properties"]["desired"] for line in export(hub.at(2), client, uri, run)]
        assert [(one["on"], one["$version"]) for one in desired] == [(1, 2)] * count
        return is_interrupted

    repeat_until_interrupted(move, attempt)


def test_import_updates_each_twin_once(hub, move):
    def attempt(run, count):
        client, uri = container(hub.at(3))
        import_lines(hub.at(3), [{"id": f"{run}-{n}", "tags": {"run": run}} for n in range(count)])
        lines = [
            {"id": f"{run}-{n}", "importMode": "updateTwin", "tags": {"run": run}, "properties": {"desired": {"on": 1}}}
            for n in range(count)
        ]
        client.upload_blob("devices.txt", "\n".join(map(json.dumps, lines)).encode())
        job_id = create(hub.at(2), type="import", inputBlobContainerUri=uri, outputBlobContainerUri=uri)["jobId"]
        job, is_interrupted = interrupt(move, f"/jobs/{job_id}", lambda job: job["progress"])
        assert (job["status"], job["failedCount"]) == ("completed", 0), job
        assert [line["properties"]["desired"]["$version"] for line in export(hub.at(2), client, uri, run)] == [
            2
        ] * count
        return is_interrupted

    repeat_until_interrupted(move, attempt)
