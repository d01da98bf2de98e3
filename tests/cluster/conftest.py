"""Fixtures: a cluster that the tests of a file share."""

import itertools

import pytest

from cluster import Cluster
from run_campaign import Campaign

names = itertools.count(1)


@pytest.fixture(scope="module")
def campaign(tmp_path_factory):
    """A campaign whose tests inject the faults. It has a third of the devices, so that the tests can run on two cores."""
    campaign = Campaign(tmp_path_factory.mktemp("campaign"), seed=1, scale=0.33)
    with campaign.cluster:
        campaign.start_clients()
        yield campaign
        campaign.stop_clients()


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with Cluster(
        tmp_path_factory.mktemp("cluster"), "--hub-partitions", "4", "--cluster-isolation-seconds", "5"
    ) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """A cluster without load. It is whole before and after each test."""
    yield shared_cluster
    shared_cluster.heal()
    shared_cluster.until_whole("this test")


@pytest.fixture
def device(cluster):
    """A new device."""
    return cluster.device(f"device-{next(names)}")
