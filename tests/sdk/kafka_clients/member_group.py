"""A group of three processes of one client, and the rules for their reports."""

import re
from collections import Counter

from member_programs import start_member
from waiting import LIMIT

# The words of the clients for OFFSET_OUT_OF_RANGE.
OUT_OF_RANGE = re.compile(r"out.?of.?range|outside the range", re.IGNORECASE)


class History:
    """Checks the lines that member_programs.py describes, in the order in which they were written."""

    def __init__(self):
        # By partition: the highest confirmed commit, and the offset after the last event that any member has read.
        self.commits = Counter()
        self.ends = Counter()
        # By member and partition: the commit at the time of the assignment, and the offset that must come next.
        self.starts = {}
        self.positions = {}
        # By partition and generation.
        self.owners = {}
        # By partition and offset.
        self.bodies = {}
        # By member.
        self.reads = Counter()

    def add(self, line):
        member, kind, partition, *values = line.split()
        partition = int(partition)
        match kind:
            case "assigned":
                self.starts[member, partition] = self.commits[partition]
                self.positions.pop((member, partition), None)
            case "owns":
                owner = self.owners.setdefault((partition, int(values[0])), member)
                assert owner == member, f"{line}: {owner} owns it in the same generation"
            case "committed":
                self.commits[partition] = max(self.commits[partition], int(values[0]))
            case "read":
                offset, body = int(values[0]), values[1]
                start, expected = self.starts[member, partition], self.positions.get((member, partition), offset)
                assert offset >= start, f"{line}: {start} was committed before the assignment"
                assert offset == expected, f"{line}: expected offset {expected}"
                assert offset <= self.ends[partition], f"{line}: nobody has read offset {self.ends[partition]}"
                assert self.bodies.setdefault((partition, offset), body) == body, f"{line}: the event has changed"
                self.positions[member, partition] = offset + 1
                self.ends[partition] = max(self.ends[partition], offset + 1)
                self.reads[member] += 1


class Group:
    """The members append their reports to one file, which gives them a common order."""

    def __init__(self, hub, client, directory):
        self.hub = hub
        self.client = client
        self.directory = directory
        self.output = open(directory / f"{client}.reports", "ab", buffering=0)
        self.input = open(self.output.name, encoding="utf-8")
        self.partial_line = ""
        self.history = History()
        self.failure = None
        # The hub's description of the group, or None while it is not available.
        self.status = None
        self.logs = []
        self.members = []
        for _ in range(3):
            self.add_member()

    def add_member(self):
        self.logs.append(self.directory / f"{self.client}-{len(self.logs) + 1}.log")
        with open(self.logs[-1], "wb") as log:
            self.members.append(start_member(self.hub, self.client, self.client, stdout=self.output, stderr=log))

    def replace_oldest(self):
        """Waits for the end of the oldest member, and starts a new one."""
        self.members[0].wait(LIMIT)
        del self.members[0]
        self.add_member()

    def update(self):
        """Reads and checks new reports. Offsets that the hub shows count as confirmed commits."""
        try:
            response = self.hub.registry.request("GET", f"/kafkaGroups/{self.client}")
            self.status = response.json if response.status == 200 else None
        except OSError:
            self.status = None
        for partition, offset in self.offsets.items():
            self.output.write(f"hub committed {partition} {offset}\n".encode())
        *lines, self.partial_line = (self.partial_line + self.input.read()).split("\n")
        for line in lines:
            self.history.add(line)
        for member, log in zip(self.members, self.logs[-3:]):
            assert member.poll() is None, f"a member has ended; {log}:\n{log.read_text()[-3000:]}"

    @property
    def offsets(self):
        """The committed offsets, by partition."""
        partitions = [one for log in self.status["logs"].values() for one in log["partitions"]] if self.status else []
        return {one["partition"]: one["sequenceNumber"] for one in partitions if one["sequenceNumber"]}

    def count_reads(self):
        return [self.history.reads[str(member.pid)] for member in self.members]

    def find_range_errors(self):
        return [line for log in self.logs for line in log.read_text().splitlines() if OUT_OF_RANGE.search(line)]

    def close(self):
        for member in self.members:
            member.kill()
            member.wait(LIMIT)
        self.output.close()
        self.input.close()
