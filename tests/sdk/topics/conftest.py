import pytest

from topic_site import Site


@pytest.fixture
def site(hub):
    created = Site(hub)
    yield created
    created.clear()
