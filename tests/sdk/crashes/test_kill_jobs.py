"""Kills the hub (kill -9) while it runs a job: after the restart the job continues, and no twin is updated twice."""

from concurrent.futures import ThreadPoolExecutor

from waiting import until

DEVICES = 3000
BULK_SIZE = 100
# For each job: how many devices are updated when the hub is killed.
KILLS_AT = ((0, 1), (200, 1500), (0, 2900))


class Target:
    """A device of which only the id matters."""

    module = None

    def __init__(self, number):
        self.id = f"target-{number:05}"


def create(hub, targets):
    for at in range(0, len(targets), BULK_SIZE):
        items = [{"id": target.id, "importMode": "create"} for target in targets[at : at + BULK_SIZE]]
        answer = hub.registry.request("POST", "/devices", items)
        assert answer.status == 200, answer


def job(hub, job_id):
    answer = hub.registry.request("GET", f"/jobs/v2/{job_id}")
    assert answer.status == 200, answer
    return answer.json


def test_job_continues_after_a_crash_and_updates_each_twin_once(new_hub):
    hub = new_hub("--hub-partitions", "4").start()
    targets = [Target(number) for number in range(DEVICES)]
    create(hub, targets)
    interrupted = 0
    for run, kills in enumerate(KILLS_AT):
        job_id = f"job-{run}"
        body = {
            "type": "scheduleUpdateTwin",
            "updateTwin": {"tags": {"run": run}, "properties": {"desired": {"run": run}}},
        }
        answer = hub.registry.request("PUT", f"/jobs/v2/{job_id}", body)
        assert answer.status == 200, answer
        for done in kills:

            def reached(done=done):
                found = job(hub, job_id)
                return found["status"] == "completed" or found["deviceJobStatistics"]["succeededCount"] >= done

            until(reached, f"{done} updated devices")
            interrupted += job(hub, job_id)["status"] != "completed"
            hub.kill()
            hub.start()
        until(lambda: job(hub, job_id)["status"] == "completed", f"the end of {job_id}")
        found = job(hub, job_id)["deviceJobStatistics"]
        assert (found["deviceCount"], found["succeededCount"]) == (DEVICES, DEVICES), found
        with ThreadPoolExecutor(8) as pool:
            twins = list(pool.map(hub.registry.reuse_connections().twin, targets))
        for twin in twins:
            desired = twin["properties"]["desired"]
            assert (desired["run"], desired["$version"], twin["tags"]["run"]) == (run, run + 2, run), twin
    assert interrupted, "no kill hit a running job"
