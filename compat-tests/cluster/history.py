"""Checks what clients saw while a cluster failed. Looks for the anomalies that Jepsen's workload for Kafka looks for.

A history is what producers were told and what readers read. `anomalies` returns a sentence for each broken rule.
"""

import collections
import itertools

Acked = collections.namedtuple("Acked", "partition offset value")
Read = collections.namedtuple("Read", "partition offset value")


def anomalies(acked, sent, reads, final, once=True):
    """`acked`: what producers were told. `sent`: all values that were ever sent. `reads`: a list of Read for each reader, in its order. `final`: what the log holds
    at the end, by name of the replica. `once`: whether the producers were idempotent."""
    found = []
    logs = {name: {(read.partition, read.offset): read.value for read in log} for name, log in final.items()}
    for name, log in final.items():
        found += disorder(name, log)
        values = collections.Counter(read.value for read in log)
        if once:
            found += [f"{name}: {value} is there {count} times" for value, count in values.items() if count > 1]
        found += [f"{name}: {value} was never sent" for value in values if value not in sent]
        held = logs[name]
        values_at = {(read.partition, read.value) for read in log}
        for partition, offset, value in acked:
            # librdkafka does not know the offset if it infers from the answer to a later batch that this one was stored.
            if offset is None and (partition, value) in values_at:
                continue
            there = held.get((partition, offset))
            if there != value:
                found.append(f"{name}: {value} was acknowledged at {partition}@{offset}, but there is {there}")
    names = list(logs)
    for name in names[1:]:
        found += [
            f"{names[0]} has {logs[names[0]].get(at)} at {at[0]}@{at[1]}, but {name} has {logs[name].get(at)}"
            for at in sorted(logs[names[0]].keys() | logs[name].keys())
            if logs[names[0]].get(at) != logs[name].get(at)
        ]
    last = logs[names[0]] if names else {}
    for number, seen in enumerate(reads):
        found += disorder(f"reader {number}", seen)
        for partition, offset, value in seen:
            if last.get((partition, offset)) != value:
                found.append(f"reader {number} saw {value} at {partition}@{offset}, but there is {last.get((partition, offset))}")
    return found


def contradictions(acked, reads):
    """The anomalies that show without the final log: an offset with two values, a reader that goes back, and a reader
    that has passed an acknowledged record without seeing it."""
    found, values = [], {}
    known = [ack for ack in acked if ack.offset is not None]
    for partition, offset, value in itertools.chain(known, *reads):
        if values.setdefault((partition, offset), value) != value:
            found.append(f"{partition}@{offset} had both {values[partition, offset]} and {value}")
    for number, seen in enumerate(reads):
        found += disorder(f"reader {number}", seen)
        places, last = {read[:2] for read in seen}, {read.partition: read.offset for read in seen}
        passed = [ack for ack in known if ack.offset < last.get(ack.partition, -1) and ack[:2] not in places]
        found += [f"reader {number} did not get {value} at {partition}@{offset}" for partition, offset, value in passed]
    return found


def disorder(who, log):
    """Offsets of a partition that do not rise."""
    found, last = [], {}
    for partition, offset, value in log:
        if offset <= last.get(partition, -1):
            found.append(f"{who}: {value} at {partition}@{offset} comes after offset {last[partition]}")
        last[partition] = offset
    return found


def test_planted_errors_are_found():
    """Each error that the checker exists for, planted in a good history."""
    log = [Read(0, offset, f"v{offset}") for offset in range(4)]
    acked = [Acked(*read) for read in log]
    sent = {read.value for read in log}

    def check(acked=acked, sent=sent, reads=(log,), one=log, other=log):
        return anomalies(acked, sent, reads, {"one": one, "other": other})

    assert check() == []
    assert any("acknowledged" in line for line in check(one=log[:3], other=log[:3], reads=())), "a lost record"
    moved = log[:3] + [Read(0, 4, "v3")]
    assert any("acknowledged at 0@3" in line for line in check(one=moved, other=moved, reads=())), "another offset"
    twice = log + [Read(0, 4, "v0")]
    assert any("2 times" in line for line in check(one=twice, other=twice)), "a duplicate"
    assert any("never sent" in line for line in check(sent=sent - {"v2"})), "a record from nowhere"
    assert any("but other has" in line for line in check(other=log[:2] + [Read(0, 2, "x"), log[3]], acked=[])), "replicas that differ"
    assert any("reader 0 saw" in line for line in check(reads=([Read(0, 2, "v9")],))), "a read that was undone"
    assert any("comes after" in line for line in check(reads=([log[1], log[0]],))), "a reader that goes back"
    assert contradictions(acked, [log[:2]]) == []
    assert any("had both" in line for line in contradictions([*acked, Acked(0, 3, "x")], [])), "an offset that was given twice"
    assert any("did not get v1" in line for line in contradictions(acked, [[log[0], log[2]]])), "a gap"


if __name__ == "__main__":
    test_planted_errors_are_found()
    print("1 passed, 0 failed")
