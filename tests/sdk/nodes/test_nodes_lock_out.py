"""Somebody has the disk of a node, and runs it as a member of the hub."""

import shutil

from chosen_nodes import ChosenNodesHub
from waiting import until

HUB = ChosenNodesHub


def read_secrets(node):
    return [(node.data / name).read_text() for name in ("join-token", "node-ca.pem")]


def test_thief_gets_no_new_keys_and_cannot_join_again(hub):
    first, second, thief = hub.nodes
    stolen = read_secrets(thief)
    hub.transfer(0, 1)
    assert "majority" in hub.at(1).run("key", "lock-out", "--keep", "1").stderr
    assert "node 4 does not answer" in hub.at(1).run("key", "lock-out", "--keep", "1,2,4").stderr
    result = hub.at(2).run("key", "lock-out", "--keep", "1,2")
    assert result.returncode == 0 and "locked out all nodes except 1, 2" in result.stderr, result
    token, authority = read_secrets(first)
    assert token != stolen[0] and stolen[1] not in authority
    # The command waits until each node has the new keys. A follower drops the old authority a moment later.
    second_token, second_authorities = read_secrets(second)
    assert second_token == token and authority in second_authorities
    until(lambda: read_secrets(second) == [token, authority], "the end of the old authority on node 2")
    assert not any((node.data / "join-token.old").read_text() for node in (first, second))
    hub.at(1).until_succeeds("key", "renew", "storage")
    assert read_secrets(thief) == stolen
    assert (thief.data / "blob.key").read_bytes() != (first.data / "blob.key").read_bytes()
    for number in range(8):
        hub.at(1).until_succeeds("device", "create", f"after-{number}")

    def join():
        if thief.alive():
            thief.kill()
        shutil.rmtree(thief.data)
        thief.start(wait=False)

    join()
    until(lambda: "the join token is wrong" in thief.tail(), thief.tail)
    # The operator replaces the node.
    (hub.data.parent / "join-token").write_text(token)
    join()
    until(thief.ready, hub.tail)
    hub.until_replicated()
