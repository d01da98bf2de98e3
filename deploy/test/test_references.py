"""The documentation names existing tests and versions."""

import re

import yaml

from chart import CHART, HERE


def test_each_requirement_has_existing_tests():
    requirements = (HERE / "README.md").read_text().split("## Requirements")[1].split("## Release")[0]
    rows = re.findall(r"^\| (?!requirement|---)(.*) \| (.*) \|$", requirements, re.MULTILINE)
    assert len(rows) > 20
    for requirement, tests in rows:
        references = re.findall(r"`([^` ]+)::(\w+)`", tests)
        assert references, requirement
        for file, name in references:
            text = (HERE.parent.parent / file).read_text()
            assert re.search(rf'(?:def|fn) {name}\b|"{name}"', text), f"{file} has no test {name}"


def test_the_guide_builds_the_image_that_the_chart_uses():
    guide = (HERE.parent.parent / "docs/operations/operators-guide.md").read_text()
    version = yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"]
    assert set(re.findall(r"ironhub:(\S+)", guide)) == {version}
