"""Measurements of single features. `scripts/bench.sh --NAME` calls `main` of the module NAME with the other arguments."""

import importlib
import sys

FEATURES = {
    "start": "start and stop times, idle memory, and 2,000 partitions",
    "disk": "what records take on the disk",
    "groups": "groups with many members",
    "transactions": "transactions",
    "security": "TLS and authentication",
    "cluster": "three nodes, and their failover",
    "registry": "the schema registry",
    "console": "the console",
    "adopt": "the adoption of Kafka's volume",
    "bucket": "records in a bucket",
}


def chosen(arguments: list[str]) -> str | None:
    """The last one counts, so that a caller can put a default first."""
    return next((word[2:] for word in reversed(arguments) if word.startswith("--") and word[2:] in FEATURES), None)


def run(name: str, arguments: list[str]) -> int:
    # The module's usage line begins with this.
    sys.argv[0] = f"bench.sh --{name}"
    # Only now, because some need client libraries.
    module = importlib.import_module(f".{name}", __name__)
    return module.main([word for word in arguments if not chosen([word])]) or 0
