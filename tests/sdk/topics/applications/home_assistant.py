"""Runs the core of Home Assistant, and fills in the dialog of its MQTT integration. The argument is the password.

Prints each change of a state. Each line of input calls a service: `switch turn_on switch.lamp`.
"""

import asyncio
import os
import sys

from homeassistant import bootstrap, config_entries, core, core_config, loader, setup


@core.callback
def print_state(event):
    if state := event.data["new_state"]:
        print(f"{state.entity_id} is {state.state}.", flush=True)


async def main():
    # The program `hass` would also need the web interface, and the libraries for speech and video.
    hass = core.HomeAssistant(os.getcwd())
    hass.config.skip_pip = True
    loader.async_setup(hass)
    hass.config_entries = config_entries.ConfigEntries(hass, {})
    assert await bootstrap.async_load_base_functionality(hass)
    assert await setup.async_setup_component(hass, "homeassistant", {})
    await core_config.async_process_ha_core_config(hass, {})
    hass.bus.async_listen("state_changed", print_state)
    await hass.async_start()

    dialog = await hass.config_entries.flow.async_init("mqtt", context={"source": "user"})
    answers = {
        "broker": "localhost",
        "username": "homeassistant",
        "password": sys.argv[1],
        "other_settings": {"set_client_cert": False, "set_ca_cert": "off"},
    }
    result = await hass.config_entries.flow.async_configure(dialog["flow_id"], answers)
    assert result["type"] == "create_entry", result
    print(f"configured MQTT {result['data']['protocol']}", flush=True)

    while line := await asyncio.to_thread(sys.stdin.readline):
        domain, service, entity = line.split()
        await hass.services.async_call(domain, service, {"entity_id": entity}, blocking=True)
    await hass.async_stop()


asyncio.run(main())
