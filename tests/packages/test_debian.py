"""Tests the Debian package with the commands of docs/start/install.md."""

import pytest

from machine import DEBIAN_ARCH, HOST, until

DATA = "/var/lib/ironhub/data"
CONFIG = "/etc/ironhub/ironhub.toml"


def install(machine, arch, folder="/release"):
    machine.install(f"{folder}/ironhub_*_{DEBIAN_ARCH[arch]}.deb")


def show(machine, name):
    return machine.run(f"systemctl show --value --property {name} ironhub")


def add_device(machine):
    """Creates a device, which sends a message. Returns its connection string, with the hub's certificate authority."""
    # Older programs do not find the directory of the service.
    machine.run(
        f"export IRONHUB_DATA_DIR={DATA}; ironhub device create dev1; ironhub device simulate dev1 --messages 1"
    )
    return read_credentials(machine)


def read_credentials(machine):
    return machine.run(f"ironhub device show dev1 --data-dir {DATA} | grep -o 'SharedAccessKey=.*'; cat {DATA}/ca.pem")


def check_hub(machine, credentials):
    """Does not wait: systemd reports the start only when the hub is ready."""
    assert machine.run("ironhub health") == "ready"
    assert read_credentials(machine) == credentials
    assert "dev1" in machine.run("ironhub events --from earliest --count 1")


def test_life_of_the_package(machine, arch):
    install(machine, arch)
    assert machine.run("ironhub health") == "ready"
    assert show(machine, "StatusText") == "ready"
    assert "DeviceId=dev1" in machine.run("ironhub device create dev1")
    machine.run("ironhub device simulate dev1 --messages 1")
    credentials = read_credentials(machine)

    process = show(machine, "MainPID")
    status = dict(
        line.split(":\t", 1) for line in machine.run(f"cat /proc/{process}/status").splitlines() if ":\t" in line
    )
    assert status["Uid"].split()[0] == machine.run("id -u ironhub") != "0"
    assert (int(status["CapEff"], 16), status["NoNewPrivs"]) == (1 << 10, "1"), "only CAP_NET_BIND_SERVICE"
    assert int(machine.run(f"awk '/open files/ {{ print $4 }}' /proc/{process}/limits")) > 1024
    assert not machine.succeeds(f"nsenter --mount --target {process} touch /etc/written")
    assert machine.run("find /var/lib/ironhub ! -user ironhub") == ""
    assert not machine.succeeds(f"runuser -u nobody -- cat {CONFIG}")
    assert "sudo" in machine.run("! runuser -u nobody -- ironhub device list 2>&1")
    assert not machine.succeeds("systemctl is-enabled ironhub-backup.timer")
    machine.run(
        "test -s /usr/share/man/man1/ironhub.1.gz; . /usr/share/bash-completion/completions/ironhub; complete -p ironhub"
    )

    machine.run("systemctl reload ironhub")
    until(lambda: "certificate reloaded" in machine.run("journalctl --unit ironhub"), "the certificates are reloaded")
    assert show(machine, "MainPID") == process

    machine.reboot()
    check_hub(machine, credentials)

    machine.run("apt-get remove -y ironhub")
    assert (show(machine, "ActiveState"), show(machine, "Result")) == ("inactive", "success")
    machine.run(f"test ! -e /usr/bin/ironhub; test -s {CONFIG}")
    install(machine, arch)
    check_hub(machine, credentials)

    assert "/var/lib/ironhub was kept" in machine.run("apt-get purge -y ironhub")
    assert (
        machine.run("find /etc /usr /var/backups -name '*ironhub*' ! -name emulation.conf ! -name ironhub.service.d")
        == ""
    )
    machine.run(f"test -s {DATA}/ca.pem")


def test_upgrade_keeps_data_and_settings(machine, arch, previous):
    if not previous:
        pytest.skip("needs --previous")
    install(machine, arch, "/previous")
    until(lambda: machine.succeeds(f"ironhub device list --data-dir {DATA}"), "the previous version is ready")
    credentials = add_device(machine)
    machine.run(f"sed -i 's/^#admin = .*/admin = \"127.0.0.1:9601\"/' {CONFIG}")
    process = show(machine, "MainPID")

    install(machine, arch)
    assert show(machine, "MainPID") not in ("0", process)
    assert (show(machine, "Type"), show(machine, "ActiveState")) == ("notify", "active")
    check_hub(machine, credentials)
    machine.run("ironhub health --admin 127.0.0.1:9601")


def test_service_recovers_from_a_crash_and_from_a_backup(machine, arch):
    install(machine, arch)
    credentials = add_device(machine)
    machine.run("systemctl kill --signal KILL ironhub")
    until(
        lambda: (show(machine, "NRestarts"), show(machine, "ActiveState")) == ("1", "active"),
        "systemd restarts the hub",
    )
    check_hub(machine, credentials)

    machine.run("systemctl enable --now ironhub-backup.timer; systemctl start ironhub-backup.service")
    assert "ironhub-backup.service" in machine.run("systemctl list-timers")
    # All users can read command lines, and the target can contain a token.
    assert "argv[]=/usr/bin/ironhub backup create ;" in machine.run(
        "systemctl show -p ExecStart ironhub-backup.service"
    )
    machine.run(
        f"systemctl stop ironhub\n"
        f"ironhub backup restore /var/backups/ironhub --data-dir {DATA} --replace\n"
        "systemctl start ironhub"
    )
    check_hub(machine, credentials)
    assert machine.run("find /var/lib/ironhub ! -user ironhub") == ""


def test_units_are_valid_and_restricted(machine, arch):
    if arch != HOST:
        pytest.skip("the units are the same for all architectures")
    install(machine, arch)
    assert machine.run("systemd-analyze verify --man=no /usr/lib/systemd/system/ironhub* 2>&1") == ""
    machine.run("systemd-analyze security --threshold=20 ironhub")
    # A hub that may not ask for the state of the clock would never believe its time server.
    assert show(machine, "ProtectClock") == "no"
    assert {"adjtimex", "clock_adjtime"} <= set(show(machine, "SystemCallFilter").split())
    assert "cap_sys_time" not in show(machine, "CapabilityBoundingSet")

    # The first node of three must not block `systemctl start`, and with it the boot of its machine.
    machine.run(
        f"systemctl stop ironhub; rm -r {DATA}; head -c 32 /dev/urandom | base64 >/etc/ironhub/join-token\n"
        f"sed -i -E 's/^#(node_id|advertise|join|join_token_file) /\\1 /' {CONFIG}\n"
        "systemctl start ironhub"
    )
    assert show(machine, "StatusText") == "not ready: the node has not joined its hub yet"
    assert not machine.succeeds("ironhub health")
