"""A cluster that was migrated from ZooKeeper to KRaft goes to Ottla, and back to a real Kafka."""

import pathlib

import content
import migration
from harness import Node, Site
from test_back import change_everything, check_everything
from test_volumes import check_metadata


def test_a_migrated_cluster_goes_there_and_back(tmp_path: pathlib.Path) -> None:
    with Site.stored(migration.NAME, tmp_path) as site:
        controller = migration.add_controller(site)
        assert "version=0" in (site.node.folders[0] / "meta.properties").read_text(), "the broker has kept its file from ZooKeeper's time"
        for node in (controller, site.node):
            assert "KRaft's log" in node.adopt("--check")

        with migration.running(controller, Node.spawn_ottla):
            assert content.observe(site.bootstrap) == site.expected["content"]
            check_metadata(site)
            change_everything(site)
            content.write(site.bootstrap, "later", ["by Ottla"])
            expected = content.observe(site.bootstrap)

        for node in (controller, site.node):
            node.adopt("--back")
        with migration.running(controller, Node.spawn_kafka) as processes:
            check_everything(site, expected)
            assert content.values(site.bootstrap, "later") == ["with KRaft", "by Ottla"]
            for process in processes:
                process.kill()
