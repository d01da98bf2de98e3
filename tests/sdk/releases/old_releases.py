"""The old releases of the SDKs. As a program, this file installs those of the languages in its arguments."""

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
CACHE = Path(os.environ["IRONHUB_SDK_RELEASES"])

# The versions of azure-iot-device, azure-iot-hub and azure-eventhub. None means that no release of the year is tested.
PYTHON = {
    2019: ("2.0.0", "2.0.0", None),
    2020: ("2.3.0", "2.2.2", "5.2.0"),
    2021: ("2.7.1", "2.4.0", "5.6.0"),
    2022: ("2.12.0", "2.6.1", "5.10.1"),
    2023: (None, None, "5.11.0"),
    2024: ("2.13.1", None, "5.12.2"),
    2025: (None, None, "5.15.0"),
}
# The day of the installation, which selects all other packages, and the versions of azure-iot-device and azure-iothub.
NODE = {
    2016: ("2016-12-31", "1.1.2", "1.0.18"),
    2017: ("2017-06-20", "1.1.14", "1.1.11"),
    2018: ("2018-07-31", "1.7.1", "1.7.0"),
    2019: ("2019-12-31", "1.12.0", "1.11.0"),
    2020: ("2020-12-31", "1.17.3", "1.13.1"),
    2021: ("2021-12-31", "1.17.8", "1.14.6"),
    2022: ("2022-12-31", "1.18.1", "1.16.1"),
    2023: ("2023-12-31", "1.18.3", "1.16.4"),
}
# The versions of iot-device-client and iot-service-client.
JAVA = {
    2017: ("1.5.37", "1.10.28"),
    2018: ("1.14.2", "1.15.1"),
    2019: ("1.19.0", "1.19.0"),
    2020: ("1.28.0", "1.26.0"),
    2021: ("1.33.1", "1.32.0"),
    2022: ("2.1.2", "2.1.4"),
    2023: ("2.3.0", "2.1.6"),
}
RELEASES = {"python": PYTHON, "node": NODE, "java": JAVA}
OLD_NODE = CACHE / "node-8"


def directory(language, year):
    key = hashlib.sha256(repr(RELEASES[language][year]).encode()).hexdigest()[:8]
    return CACHE / f"{language}-{year}-{key}"


def run(*command, cwd=None):
    subprocess.run(command, cwd=cwd, stdin=subprocess.DEVNULL, check=True)


def install_python(target, *versions):
    names = ("azure-iot-device", "azure-iot-hub", "azure-eventhub")
    packages = [f"{name}=={version}" for name, version in zip(names, versions) if version]
    # The old releases do not exclude versions that came later and that they cannot use.
    run(
        sys.executable,
        "-m",
        "pip",
        "install",
        "-q",
        "--no-compile",
        "--no-warn-conflicts",
        "--disable-pip-version-check",
        "--target",
        target,
        *packages,
        "paho-mqtt<2",
        "six",
    )


def install_node(target, day, device, service):
    if not OLD_NODE.exists():
        run("micromamba", "create", "-q", "-y", "-p", OLD_NODE, "-c", "conda-forge", "nodejs=8")
    run(
        "npm",
        "install",
        "--prefix",
        target,
        "--before",
        day,
        "--ignore-scripts",
        "--no-audit",
        "--no-fund",
        "--loglevel=error",
        f"azure-iot-device@{device}",
        f"azure-iothub@{service}",
        *(f"azure-iot-device-{it}" for it in ("mqtt", "amqp", "http")),
    )


def install_java(target, device, service):
    dependencies = "".join(
        f"<dependency><groupId>com.microsoft.azure.sdk.iot</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        for name, version in (("iot-device-client", device), ("iot-service-client", service))
    )
    (target / "pom.xml").write_text(
        "<project><modelVersion>4.0.0</modelVersion><groupId>ironhub</groupId><artifactId>release</artifactId>"
        f"<version>1</version><dependencies>{dependencies}</dependencies></project>"
    )
    run("mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars", cwd=target)


def main():
    installers = {"python": install_python, "node": install_node, "java": install_java}
    for language in sys.argv[1:]:
        if language not in RELEASES:
            sys.exit(f"sdk: the language must be one of: {', '.join(RELEASES)}")
        for year, versions in RELEASES[language].items():
            target = directory(language, year)
            if not (target / "complete").exists():
                print(f"sdk: installing the SDKs for {language} of {year} into {target}", flush=True)
                shutil.rmtree(target, ignore_errors=True)
                target.mkdir()
                try:
                    installers[language](target, *versions)
                except subprocess.CalledProcessError:
                    # The test of this year fails, and the others still run.
                    continue
                (target / "complete").touch()


if __name__ == "__main__":
    main()
