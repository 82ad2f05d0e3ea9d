"""All voters are lost without a backup. Only observers have the metadata."""

import shutil

from joining import Machine, machines, ready
from losses import RECORDS, create, log_dirs, read, write
from nodes import eventually, until
from restored_metadata import back_up

WITHOUT = "ottla.restore.without.nodes"


def restore_in_place(machine: Machine) -> None:
    assert machine.stop() == 0
    back_up(machine)
    machine.empty()
    shutil.copytree(machine.folder / "backup", log_dirs(machine)[0])


def lose_voter(voter: Machine, observer: Machine) -> None:
    """Both have the records `before`. The observer is then ready to start from its backup."""
    ready(voter.start("--cluster"))
    ready(observer.start("--join", voter.bootstrap))
    create(voter, "records", "1:2")
    write(voter, "records", "before")
    voter.kill()

    restore_in_place(observer)


def until_it_says(machine: Machine, words: str) -> None:
    until(f"it says {words}", lambda: machine.is_ready() or words in machine.new_log)
    assert not machine.is_ready()


def elect(machine: Machine) -> None:
    machine.tool("leader-election", "--election-type", "unclean", "--all-topic-partitions")


def test_the_second_of_two_nodes_goes_on_without_the_disk_of_the_voter() -> None:
    with machines(2) as (voter, observer):
        lose_voter(voter, observer)
        until_it_says(observer.start(), f"{WITHOUT}=1. This node had no vote, and would then become the only voter")
        observer.kill()
        observer.settings[WITHOUT] = 1
        ready(observer.start())
        elect(observer)
        write(observer, "records", "after")

        voter.empty()
        voter.settings["node.id"] = 1
        ready(voter.start("--join", observer.bootstrap))
        eventually("both have all records", lambda: observer.replicas("records", "Isr") == [{1, 2}])
        assert "a metadata quorum of its own" not in observer.log

        observer.kill()
        ready(observer.start())
        assert [read(voter, "records", name) for name in ("before", "after")] == [RECORDS] * 2


def test_a_voter_that_has_lost_only_its_metadata_brings_its_records_back() -> None:
    with machines(2) as (voter, observer):
        ready(voter.start("--cluster"))
        voter.tool("nodes", "balance", "--off")
        ready(observer.start("--join", voter.bootstrap))
        create(voter, "only-there", "1")
        write(voter, "only-there", "before")
        create(voter, "records", "1:2")
        write(voter, "records", "before")
        restore_in_place(observer)
        write(voter, "records", "later")
        voter.kill()
        shutil.rmtree(log_dirs(voter)[0] / "quorum")

        observer.settings[WITHOUT] = 1
        ready(observer.start())
        voter.settings["node.id"] = 1
        ready(voter.start("--join", observer.bootstrap))
        eventually("both have all records", lambda: observer.replicas("records", "Isr") == [{1, 2}])
        assert [read(observer, "records", name) for name in ("before", "later")] == [RECORDS] * 2
        assert read(observer, "only-there", "before") == RECORDS


def test_a_voter_that_was_given_up_overwrites_nothing_when_it_returns() -> None:
    with machines(2) as (voter, observer):
        lose_voter(voter, observer)
        observer.settings[WITHOUT] = 1
        ready(observer.start())
        elect(observer)
        create(observer, "newer", "2")
        write(observer, "newer", "after")

        voter.start()
        assert "If instead the other quorum is given up, stop its nodes" in observer.refusal()
        voter.kill()
        ready(observer.start())
        assert read(observer, "records", "before") == read(observer, "newer", "after") == RECORDS


def test_only_one_of_two_observers_replaces_the_lost_voter() -> None:
    with machines(3) as (voter, behind, ahead):
        ready(voter.start("--cluster"))
        voter.tool("nodes", "balance", "--off")
        for machine in (behind, ahead):
            ready(machine.start("--join", voter.bootstrap))
        create(voter, "records", "2")
        write(voter, "records", "before")

        restore_in_place(behind)
        create(voter, "newer", "3")
        write(voter, "newer", "after")
        assert voter.voters() == [1]
        voter.kill()
        restore_in_place(ahead)

        behind.settings[WITHOUT] = 1
        until_it_says(behind.start(), "node 3")
        until_it_says(ahead.start(), f"{WITHOUT}=1")
        assert not behind.is_ready()
        ahead.kill()
        ahead.settings[WITHOUT] = 1
        ready(ahead.start(), behind)

        elect(ahead)
        eventually("both are in one quorum", lambda: behind.voters() == ahead.voters() == [3])
        assert read(ahead, "records", "before") == read(behind, "newer", "after") == RECORDS
