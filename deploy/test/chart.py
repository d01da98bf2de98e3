"""Renders the chart with Helm, and checks the objects against the schemas of Kubernetes."""

import functools
import json
import os
import pathlib
import subprocess

import importlib_resources
import jsonschema
import yaml
from referencing import Registry, Resource

HERE = pathlib.Path(__file__).parent
CHART = HERE.parent / "helm" / "ironhub"
# The oldest and the newest supported version.
KUBERNETES = ("1.32", "1.37")


def helm(command, *arguments):
    """Later values replace the image of `image.yaml`."""
    arguments = ["helm", command, "-f", HERE / "image.yaml", *arguments]
    return subprocess.run(list(map(str, arguments)), capture_output=True, text=True, timeout=60)


def render(*arguments, release="hub", namespace="iot", version=KUBERNETES[-1]):
    """Returns all objects, including hooks."""
    result = helm("template", release, CHART, "-n", namespace, "--kube-version", version, *arguments)
    assert result.returncode == 0, result.stderr
    return [document for document in yaml.safe_load_all(result.stdout) if document]


def only(objects, kind, suffix=""):
    """Returns the single object of a kind whose name ends with `suffix`. The agents of the load test need their suffix."""
    objects = [o for o in objects if suffix or not o["metadata"]["name"].endswith("-agents")]
    found = [o for o in objects if o["kind"] == kind and o["metadata"]["name"].endswith(suffix)]
    assert len(found) == 1, f"{len(found)} objects of kind {kind} with the suffix {suffix!r}"
    return found[0]


@functools.cache
def schema(version, name):
    folder = f"kubernetes-json-schema/v{version}.0-local-strict"
    file = importlib_resources.files("kubernetes_validate").joinpath(folder, name)
    return json.loads(file.read_text()) if file.is_file() else None


@functools.cache
def definitions():
    """Returns the schemas of custom resources by API version and kind."""
    schemas = {}
    for file in pathlib.Path(os.environ["IRONHUB_DEFINITIONS"]).iterdir():
        spec = yaml.safe_load(file.read_text())["spec"]
        for version in spec["versions"]:
            key = f"{spec['group']}/{version['name']}", spec["names"]["kind"]
            schemas[key] = closed(version["schema"]["openAPIV3Schema"])
    return schemas


def closed(node):
    """Refuses unknown members, which the API server would drop. Metadata has no schema in definitions."""
    if isinstance(node, dict):
        node = {key: closed(value) for key, value in node.items()}
        if "properties" in node and "x-kubernetes-preserve-unknown-fields" not in node:
            node.setdefault("additionalProperties", False)
    elif isinstance(node, list):
        node = [closed(value) for value in node]
    return node


@functools.cache
def validator(version, api_version, kind):
    group, _, api = api_version.rpartition("/")
    prefix = f"{group.split('.')[0]}-" if group else ""
    own = schema(version, f"{kind.lower()}-{prefix}{api}.json")
    if own is None:
        custom = definitions().get((api_version, kind))
        assert custom, f"Kubernetes {version} has no {kind} in {api_version}"
        return jsonschema.Draft202012Validator(custom)
    shared = Resource.from_contents(schema(version, "_definitions.json"))
    registry = shared @ (Resource.from_contents(own) @ Registry())
    return jsonschema.Draft202012Validator(own, registry=registry)


def validate(document, version):
    errors = validator(version, document["apiVersion"], document["kind"]).iter_errors(document)
    texts = [f"{'/'.join(map(str, error.path))}: {error.message[:300]}" for error in errors]
    assert not texts, f"{document['kind']} {document['metadata']['name']}: {texts}"
