"""`tests/cluster/measure avalanche`: all devices of a lost node connect to the other nodes at once."""

import re
import socket
import ssl
import time

from cluster import Cluster
from measure_leaders import TOLERANCE, create_context, judge
from measure_load import FLAGS, Load, read_shares, register, until_balanced
from measurements import directory, memory, show
from mqtt import packet, text
from network import run
from waiting import LIMIT, until

# The moving devices use virtual addresses, which the kernel translates to those of the nodes. Each has a source address of
# its own, because the hub limits the handshakes of one address.
ROUTES = {f"10.2.0.{number}": f"10.1.0.{number}" for number in range(1, 41)}
# The nodes store "disconnected" for the devices of a lost node after 10 s, which belongs to the load.
SECONDS_MIN = 15


def check_ticket(cluster, device, issuer, version):
    """Returns for each node whether it resumes a TLS session with a ticket from the node `issuer`."""
    context = create_context(cluster)
    context.minimum_version = context.maximum_version = version
    login = packet(
        0x10, text("MQTT") + b"\x04\xc2\x00\x3c" + text(device.id) + text(device.user) + text(device.token())
    )

    def connect(machine, session=None):
        with context.wrap_socket(socket.create_connection((machine.address, 8883), LIMIT), session=session) as stream:
            # TLS 1.3 sends its tickets after the handshake, so the client has them when the CONNACK arrives.
            stream.sendall(login)
            assert stream.recv(4) == b"\x20\x02\x00\x00", f"node {machine.number} refused the device"
            return stream.session, stream.session_reused

    return [connect(machine, connect(issuer)[0])[1] for machine in cluster.machines]


def route_to(machines):
    """Lets new connections to the virtual addresses reach these nodes."""
    run("iptables", "-w", "-t", "nat", "-F", "OUTPUT")
    for turn, (address, source) in enumerate(ROUTES.items()):
        run("ip", "address", "replace", source, "dev", "lo")
        run("ip", "route", "replace", address, "dev", "lo", "src", source)
        run(
            "iptables",
            "-w",
            "-t",
            "nat",
            "-A",
            "OUTPUT",
            "-d",
            address,
            "-j",
            "DNAT",
            "--to",
            machines[turn % len(machines)].address,
        )


def count_logins(machines):
    metrics = "".join(machine.admin("/metrics")[1] for machine in machines)
    return sum(
        int(count) for count in re.findall(r'^ironhub_connects_total{protocol="mqtt"} (\d+)', metrics, re.MULTILINE)
    )


def start_load(cluster, name, count, addresses, rate):
    devices = register(cluster, [f"{name}-{number}" for number in range(count)])
    clients = [(device, addresses[turn % len(addresses)]) for turn, device in enumerate(devices)]
    return Load(cluster, clients, "--tls", "--reconnect", "--rate", rate, "--window", 16)


def avalanche(options):
    with directory() as place, Cluster(place, *FLAGS) as cluster:
        until_balanced(cluster)
        lost = cluster.leader()
        others = [machine for machine in cluster.machines if machine is not lost]
        device = cluster.device("resuming")
        tickets = {
            version.name: check_ticket(cluster, device, lost, version)
            for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
        }

        show(f"connecting {options.devices} devices to node {lost.number}, and {options.residents} to each other node")
        route_to([lost])
        moving = start_load(cluster, "moving", options.devices, list(ROUTES), options.rate)
        moving.until_measuring()
        residents = start_load(
            cluster, "resident", 2 * options.residents, [machine.address for machine in others], options.rate
        )
        residents.until_measuring(others=moving.count)
        shares = read_shares(cluster)
        route_to(others)
        logins = count_logins(others) + moving.count

        show(f"node {lost.number} is lost")
        start = time.monotonic()
        # The other nodes notice the loss only by its silence. All devices notice it at once, as behind a load balancer.
        cluster.network.isolate(lost.number)
        lost.kill()
        until(
            lambda: time.sleep(0.2) or count_logins(others) >= logins,
            lambda: f"all devices have moved; {logins - count_logins(others)} are missing",
            options.limit * TOLERANCE,
        )
        seconds = time.monotonic() - start
        time.sleep(max(2, SECONDS_MIN - seconds))
        result = {
            "node_shares": shares,
            "node_shares_after": read_shares(cluster),
            "resident_devices": residents.stop(),
            "moving_devices": moving.stop(),
            "peak_memory_mb": [memory(machine, "VmHWM") >> 20 for machine in others],
        }
    moved, stayed = result["moving_devices"], result["resident_devices"]
    # The devices confirm the count of the hub: each has lost one connection, and has sent all messages that were due since.
    disconnects = sum(count for kind, count in moved["errors"].items() if kind.startswith("connection: "))
    seconds = max(seconds, moved["puback_ms"]["max"] / 1000)
    is_correct = (
        all(all(nodes) for nodes in tickets.values())
        and disconnects == options.devices
        and not moved["unsent"]
        and not stayed["errors"]
    )
    return {
        **judge([seconds, stayed["puback_ms"]["max"]], [options.limit, options.puback_limit * 1000], is_correct),
        "devices": options.devices,
        "seconds_until_moved": round(seconds, 1),
        "longest_puback_ms_of_residents": stayed["puback_ms"]["max"],
        "lost_node": lost.number,
        "nodes_that_resume_its_ticket": tickets,
        **result,
    }
