"""Brokers meet at a real ZooKeeper that speaks only TLS. One that cannot starts alone, and says so."""

import pathlib
import subprocess
import urllib.request

import pytest
from harness import LIMIT_S, Kind, Site, listens, ottla
from jars import brokers
from test_meeting import broker_ids

PASSWORD = "store-secret"


def start_zookeeper(site: Site, *other_certificates: pathlib.Path) -> dict[str, str]:
    """Returns the settings with which a broker gets in."""
    store = site.folder / "keys.jks"
    key = "keytool -genkeypair -keyalg EC -dname CN=zookeeper -ext san=ip:127.0.0.1 -startdate -1d -storetype JKS"
    certificate = f"-file {site.folder}/certificate"
    for command in [f"{key} -keypass {PASSWORD}", f"keytool -exportcert {certificate}", f"keytool -importcert -noprompt -alias ca {certificate}"]:
        subprocess.run([*command.split(), "-keystore", store, "-storepass", PASSWORD], check=True)
    for other in other_certificates:
        subprocess.run(["keytool", "-importcert", "-noprompt", "-alias", other.name, "-file", other, "-keystore", store, "-storepass", PASSWORD], check=True)

    lines = [f"dataDir={site.folder}/zookeeper", f"secureClientPort={site.zookeeper_port}", "secureClientPortAddress=127.0.0.1"]
    lines += ["admin.enableServer=false", "preAllocSize=16", "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory"]
    settings = {"zookeeper.ssl.client.enable": "true"}
    for name in ["keyStore", "trustStore"]:
        lines += [f"ssl.{name}.location={store}", f"ssl.{name}.password={PASSWORD}"]
        settings |= {f"zookeeper.ssl.{name.lower()}.location": str(store), f"zookeeper.ssl.{name.lower()}.password": PASSWORD}

    file = site.folder / "zoo.cfg"
    file.write_text("\n".join(lines))
    server = site.java("-Dzookeeper.jmx.log4j.disable=true", "org.apache.zookeeper.server.ZooKeeperServerMain", str(file))
    site.spawn("zookeeper", server).wait_for("it listens", lambda: listens(site.zookeeper_port))
    return settings


def test_brokers_meet_over_tls_or_say_that_they_are_alone(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site(tmp_path, Kind("2.8.2", zookeeper=True, nodes=3)) as site:
        tls = start_zookeeper(site)
        first, second, _ = site.nodes
        http = f"127.0.0.1:{brokers.free_port()}"

        def why() -> str:
            return str(urllib.request.urlopen(f"http://{http}/why", timeout=LIMIT_S).read().decode())

        first.changes = {**tls, "broker.id": "102", "metrics.address": http, "zookeeper.connection.timeout.ms": "1"}
        first.changes["zookeeper.ssl.keystore.password"] = "wrong"
        alone = first.spawn_ottla()
        alone.wait_for("its warning", lambda: brokers.serves(first.port) and "each is a separate cluster" in why())
        alone.stop()

        first.folders = [tmp_path / "anew"]
        first.changes |= tls | {"zookeeper.connection.timeout.ms": "120000"}
        first.spawn_ottla().wait_for("it serves", lambda: brokers.serves(first.port))
        assert PASSWORD not in ottla("configs", "--bootstrap-server", first.bootstrap, "--describe", "--all", "--broker", "102")

        # As in a container.
        monkeypatch.setenv("OTTLA_IMAGE", "confluent")
        for key, value in tls.items():
            monkeypatch.setenv("KAFKA_" + key.upper().replace(".", "_"), value)
        second.spawn_ottla().wait_for("it joins", lambda: broker_ids(first) == [2, 102] and "separate cluster" not in why(), 0.3)
