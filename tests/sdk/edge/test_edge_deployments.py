"""Deployments as a connected `$edgeAgent` sees them: it starts and stops the modules in its desired properties."""

import asyncio
import json

from commands import ironhub
from edge import Gateway, new_keys
from raw_mqtt import MqttDevice
from waiting import until


class Agent:
    """`$edgeAgent` merges notifications into its copy of the desired properties (IoT Edge 1.6.1, EdgeAgentConnection.cs
    `OnDesiredPropertiesUpdated` and `ApplyPatchAsync`)."""

    def __init__(self, gateway):
        self.hub, self.gateway, self.keys = gateway.hub, gateway, new_keys()
        self.id = f"{gateway.id}/$edgeAgent"
        self.user = f"localhost/{self.id}/?api-version=2020-09-30"
        assert gateway.update("$edgeAgent", self.keys)[0] == 200

    def token(self):
        return self.gateway.token(self.keys[0], "$edgeAgent")

    async def start(self):
        self.client = await MqttDevice.login(self)
        await self.client.subscribe("$iothub/twin/res/#", "$iothub/twin/PATCH/properties/desired/#")
        self.desired = (await self.client.get())["desired"]

    async def runs(self, **images):
        """Waits until exactly these modules run."""
        while {name: module["settings"]["image"] for name, module in self.desired.get("modules", {}).items()} != images:
            _, body, _, _ = await self.client.message("$iothub/twin/PATCH/properties/desired/")
            patch = json.loads(body)
            if patch["$version"] == self.desired["$version"] + 1:
                merge(self.desired, patch)
            else:
                self.desired = (await self.client.get())["desired"]


def merge(target, patch):
    """`JsonEx.Merge` with `treatNullAsDelete`."""
    for name, value in patch.items():
        if value is None:
            target.pop(name, None)
        elif isinstance(value, dict) and isinstance(target.get(name), dict):
            merge(target[name], value)
        else:
            target[name] = value


def modules(images):
    return {name: {"type": "docker", "settings": {"image": image}} for name, image in images.items()}


def base(**images):
    return {
        "modulesContent": {"$edgeAgent": {"properties.desired": {"schemaVersion": "1.1", "modules": modules(images)}}}
    }


def layer(**images):
    paths = {f"properties.desired.modules.{name}": module for name, module in modules(images).items()}
    return {"modulesContent": {"$edgeAgent": paths}}


async def test_gateway_keeps_its_modules_until_the_next_deployment(hub):
    gateway = Gateway(hub, "deployed")
    agent = Agent(gateway)
    await agent.start()

    async def send(method, path, body=None, condition="*"):
        headers = {"If-Match": condition} if condition else None
        answer = await asyncio.to_thread(hub.registry.request, method, path, body, headers)
        assert answer.status in (200, 204), answer

    async def deploy(name, priority, content):
        body = {"priority": priority, "targetCondition": "tags.site = 'a'", "content": content}
        await send("PUT", f"/configurations/{name}", body, None)

    async def move(site):
        await send("PATCH", "/twins/deployed", {"tags": {"site": site}})

    async def delete(name):
        await send("DELETE", f"/configurations/{name}")
        targeted = lambda: name in hub.registry.twin(gateway.device).get("configurations", {})  # noqa: E731
        await asyncio.to_thread(until, lambda: not targeted(), f"{name} is removed")

    apply = "/devices/deployed/applyConfigurationContent"
    await send("POST", apply, base(old="1"), None)
    await agent.runs(old="1")
    await move("a")
    await deploy("edge-base", 1, base(one="1", two="1"))
    await agent.runs(one="1", two="1")
    await deploy("edge-layer", 2, layer(two="2", three="1"))
    await agent.runs(one="1", two="2", three="1")
    await delete("edge-layer")
    await agent.runs(one="1", two="1")
    await move("b")
    await move("a")
    await delete("edge-base")
    agent.desired = (await agent.client.get())["desired"]
    await agent.runs(one="1", two="1")
    # The C SDK wraps the content (`IoTHubDeviceConfiguration_ApplyConfigurationContentToDeviceOrModule`).
    await send("POST", apply, {"content": base(one="1", single="1")}, None)
    await agent.runs(one="1", single="1")
    await deploy("edge-next", 1, base(one="3"))
    await agent.runs(one="3")
    await delete("edge-next")
    await agent.client.disconnect()


async def test_deployment_counts_only_gateways_on_which_it_is_in_effect(hub, tmp_path):
    gateway = Gateway(hub, "counted-gateway")
    agent = Agent(gateway)
    await agent.start()
    sensor = hub.device("counted-sensor").add_module("one")
    privileged = layer(one="2")
    privileged["modulesContent"]["$edgeAgent"]["properties.desired.modules.one"]["env"] = {"SECRET": {"value": "a"}}
    lost = base(one="0")
    lost["modulesContent"]["one"] = {"properties.desired": {"simulate": True}}
    contents = {"lost": lost, "below": layer(two="1"), "base": base(one="1"), "low": privileged, "high": layer(one="3")}
    for priority, (name, content) in enumerate(contents.items()):
        (tmp_path / name).write_text(json.dumps(content))
        options = [
            "--where",
            "STARTSWITH(deviceId, 'counted-')",
            "--priority",
            str(priority),
            "--file",
            tmp_path / name,
        ]
        await asyncio.to_thread(ironhub, hub, "rollout", "create", name, *options)
    await agent.runs(one="3")
    assert agent.desired["modules"] == modules({"one": "3"})
    assert "simulate" not in hub.registry.twin(sensor)["properties"]["desired"]

    version = (await agent.client.get())["desired"]["$version"]
    await agent.client.patch({"lastDesiredVersion": version, "lastDesiredStatus": {"code": 400}})

    def counts():
        names = ("targetedCount", "appliedCount", "reportedSuccessfulCount", "reportedFailedCount")
        found = [hub.registry.request("GET", f"/configurations/{name}").json["systemMetrics"] for name in contents]
        return [[metrics["results"].get(name) for name in names] for metrics in found]

    idle, failed = [1, 0, 0, 0], [1, 1, 0, 1]
    await asyncio.to_thread(until, lambda: counts() == [idle, idle, failed, idle, failed], counts)
    await agent.client.disconnect()


def test_gateway_has_50_modules_besides_its_runtime(hub):
    gateway = hub.device("fifty", capabilities={"iotEdge": True})
    registry = hub.registry.reuse_connections()
    statuses = [registry.request("PUT", f"/devices/{gateway.id}/modules/m{number}", {}).status for number in range(51)]
    assert statuses == [200] * 50 + [413]
    for count, expected in [(51, [400, 400]), (50, [204, 200])]:
        modules = {f"m{number}": {"type": "docker"} for number in range(count)}
        content = {"modulesContent": {"$edgeAgent": {"properties.desired": {"modules": modules}}}}
        answers = [
            registry.request("POST", f"/devices/{gateway.id}/applyConfigurationContent", content),
            registry.request("PUT", "/configurations/fifty", {"content": content}),
        ]
        assert [answer.status for answer in answers] == expected, answers
    assert registry.request("DELETE", "/configurations/fifty", headers={"If-Match": "*"}).status == 204
