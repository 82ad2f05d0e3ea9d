"""deploy/compose/scale.yaml, which scales as the chart does."""

import os
import shutil

from chart import ROOT, is_spread, run, wait

COMPOSE = ["docker-compose"] if shutil.which("docker-compose") else ["docker", "compose"]


def test_the_cluster_scales_and_outlasts_its_containers(tmp_path):
    text = (ROOT / "deploy" / "compose" / "scale.yaml").read_text()
    file = tmp_path / "scale.yaml"
    file.write_text(text.replace("image: ottla\n    build: ../..", f"image: {os.environ['IMAGE']}"))

    def compose(line, stdin=""):
        return run(*COMPOSE, "--project-name", "ottla-scale", "--file", file, *line.split(), stdin=stdin)

    def tool(line, stdin=""):
        return compose(f"exec -T ottla ottla {line} --bootstrap-server ottla:9092", stdin)

    def scale(count):
        compose(f"up -d --scale ottla={count}")
        wait(f"{count} nodes have their share", lambda: is_spread(tool("nodes --json"), count))

    try:
        compose("up -d")
        tool("topics --create --topic letters --partitions 4")
        tool("console-producer --topic letters", "Dearest\n")
        scale(4)
        tool("nodes resize 3 --wait")
        scale(3)

        compose("down")
        scale(3)
        tool("nodes resize 4")
        scale(4)
        assert tool("console-consumer --topic letters --from-beginning --max-messages 1") == "Dearest\n"
    finally:
        print(compose("logs --tail 20"))
        compose("down --volumes")
