"""Share groups (KIP-932): heartbeats, fetches, answers, and what administrators see and do, through whole lives of groups."""

import time
import uuid
from collections.abc import Sequence
from typing import Any

from wire import records
from wire.session import Session

from scenarios import scenario
from scenarios.group_admin import fetch

BEAT = DESCRIBE = FETCH = ANSWER = 1
JOINING, LEAVING = 0, -1
FIRST, LAST = 0, -1
GAP, ACCEPT, RELEASE, REJECT = 0, 1, 2, 3


class Members:
    """A share group whose members are played here."""

    def __init__(self, s: Session, topic: str) -> None:
        self.s, self.topic = s, topic
        self.id = s.coordinator(s.name("group"))
        self.epochs, self.sessions = {}, {}
        self.configure("share.auto.offset.reset", "earliest")

    def configure(self, key: str, value: str) -> None:
        configs = [{"Name": key, "ConfigOperation": 0, "Value": value}]
        resources = [{"ResourceType": 32, "ResourceName": self.id, "Configs": configs}]
        self.s.quiet("IncrementalAlterConfigs", {"Resources": resources, "ValidateOnly": False}, 1)

    def member(self, who: str) -> str:
        return str(uuid.uuid5(uuid.NAMESPACE_OID, self.id + who))

    def beat(self, label: str, who: str, epoch: int | None = None, **more: Any) -> Any:
        epoch = self.epochs.get(who, JOINING) if epoch is None else epoch
        values = {"GroupId": self.id, "MemberId": self.member(who), "MemberEpoch": epoch, "RackId": None, "SubscribedTopicNames": None, **more}
        answer = self.s.ask(label, "ShareGroupHeartbeat", values, BEAT)
        if isinstance(answer, dict) and not answer["ErrorCode"]:
            self.epochs[who] = answer["MemberEpoch"]
        return answer

    def join(self, label: str, who: str, **more: Any) -> Any:
        return self.beat(label, who, JOINING, **{"SubscribedTopicNames": [self.topic], **more})

    def until_assigned(self, *who: str) -> None:
        """Quiet: how long it takes until partitions have a state is a broker's own affair."""
        def settled() -> int:
            partitions = 0
            for member in who:
                body = {"GroupId": self.id, "MemberId": self.member(member), "MemberEpoch": self.epochs[member], "SubscribedTopicNames": [self.topic]}
                answer = self.s.quiet("ShareGroupHeartbeat", body, BEAT)
                self.epochs[member] = answer["MemberEpoch"]
                partitions += sum(len(topic["Partitions"]) for topic in (answer["Assignment"] or {"TopicPartitions": []})["TopicPartitions"])
            return partitions
        self.s.until(settled, "somebody has partitions")

    def fetch(
        self, label: str | None, who: str, session: int | None = None, answers: Sequence[tuple[int, ...]] = (), partitions: Sequence[int] = (0,),
        topic_id: str | uuid.UUID | None = None, **more: Any,
    ) -> Any:
        session = self.sessions.get(who, FIRST) if session is None else session
        topic_id = topic_id or self.s.metadata(self.topic)["TopicId"]
        asked = [{"PartitionIndex": p, "AcknowledgementBatches": [
            {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)} for first, last, *types in answers]} for p in partitions]
        values = {"GroupId": self.id, "MemberId": self.member(who), "ShareSessionEpoch": session, "MaxWaitMs": 500, "MinBytes": 1, "MaxBytes": 1 << 20,
                  "MaxRecords": 100, "BatchSize": 100, "Topics": [{"TopicId": topic_id, "Partitions": asked}] if asked else [], "ForgottenTopicsData": [], **more}
        answer = self.s.ask(label, "ShareFetch", values, FETCH) if label else self.s.quiet("ShareFetch", values, FETCH)
        if isinstance(answer, dict) and not answer["ErrorCode"] and session >= 0:
            self.sessions[who] = session + 1
        return answer

    def until_served(self, who: str, partitions: Sequence[int] = (0,)) -> None:
        """Opens a session; the first fetches may find the group's state not loaded yet."""
        topic_id = self.s.metadata(self.topic)["TopicId"]
        def served() -> bool:
            body = {"GroupId": self.id, "MemberId": self.member(who), "ShareSessionEpoch": self.sessions.get(who, FIRST), "MaxWaitMs": 200, "MinBytes": 1,
                    "MaxBytes": 1 << 20, "MaxRecords": 1, "BatchSize": 1, "ForgottenTopicsData": [],
                    "Topics": [{"TopicId": topic_id, "Partitions": [{"PartitionIndex": p, "AcknowledgementBatches": []} for p in partitions]}]}
            answer = self.s.quiet("ShareFetch", body, FETCH)
            if not answer["ErrorCode"]:
                self.sessions[who] = body["ShareSessionEpoch"] + 1
            return any(p["AcquiredRecords"] for t in answer["Responses"] for p in t["Partitions"])
        self.s.until(served, "records")

    def answer(self, label: str, who: str, *answers: Any, session: int | None = None, topic_id: str | uuid.UUID | None = None) -> Any:
        session = self.sessions.get(who, FIRST) if session is None else session
        batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)} for first, last, *types in answers]
        values = {"GroupId": self.id, "MemberId": self.member(who), "ShareSessionEpoch": session, "Topics": [
            {"TopicId": topic_id or self.s.metadata(self.topic)["TopicId"], "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": batches}]}]}
        told = self.s.ask(label, "ShareAcknowledge", values, ANSWER)
        if isinstance(told, dict) and not told["ErrorCode"] and session >= 0:
            self.sessions[who] = session + 1
        return told

    def describe(self, label: str) -> Any:
        answer = self.s.ask(label, "ShareGroupDescribe", {"GroupIds": [self.id], "IncludeAuthorizedOperations": True}, DESCRIBE)
        for group in answer["Groups"]:
            group["Members"].sort(key=lambda member: member["MemberId"])
        return answer

    def offsets(self, label: str, topics: list | None = None) -> Any:
        return self.s.ask(label, "DescribeShareGroupOffsets", {"Groups": [{"GroupId": self.id, "Topics": topics}]}, 0)


@scenario("ShareGroupHeartbeat")
def alone(s: Session) -> None:
    """One member, its records, and what it says of them."""
    topic = s.topic("read")[0]
    for _ in range(3):
        s.append(topic, (b"1", b"2", b"3", b"4"))
    group = Members(s, topic)
    group.describe("not there yet")
    group.beat("stays without having joined", "a", 1)
    group.join("joins", "a")
    group.until_assigned("a")
    group.beat("an epoch too high", "a", 90)
    group.fetch("before its session", "a", session=3)
    group.until_served("a")
    group.fetch("the rest", "a")
    group.answer("accepts some", "a", (0, 1, ACCEPT))
    group.answer("one by one", "a", (4, 7, ACCEPT, RELEASE, REJECT, GAP))
    group.answer("what it does not have", "a", (4, 4, ACCEPT))
    group.answer("what was never delivered", "a", (11, 12, ACCEPT))
    group.answer("an answer that is none", "a", (8, 8, 9))
    group.answer("in a session that is over", "a", (8, 8, ACCEPT), session=1)
    group.fetch("what it gave back", "a", answers=[(8, 11, ACCEPT)])
    group.fetch("nothing more", "a")
    s.ask("described as a classic group", "DescribeGroups", {"Groups": [group.id]}, 6)
    s.ask("described as a consumer group", "ConsumerGroupDescribe", {"GroupIds": [group.id]}, 1)
    s.ask("deleted too early", "DeleteGroups", {"GroupsNames": [group.id]}, 2)
    group.fetch("ends its session", "a", session=LAST, partitions=())
    group.fetch("has none any more", "a")
    group.beat("leaves", "a", LEAVING)
    group.beat("leaves again", "a", LEAVING)
    group.describe("empty")


@scenario("ShareGroupHeartbeat")
def a_session_ends_with_records(s: Session) -> None:
    """That uses up one of their deliveries (KAFKA-19972)."""
    topic = s.topic("read")[0]
    s.append(topic, (b"1", b"2"))
    group = Members(s, topic)
    group.join("joins", "a")
    group.until_assigned("a")
    group.until_served("a")
    group.fetch("ends its session", "a", session=LAST, partitions=())
    group.fetch("gets them again", "a", session=FIRST, MaxWaitMs=10_000)


@scenario("ShareGroupHeartbeat")
def without_records(s: Session) -> None:
    """A member learns that its partitions work before there are records, and a fetch of 0 bytes does not wait."""
    topic = s.topic("read", partitions=2)[0]
    group = Members(s, topic)
    group.join("joins", "a")
    group.until_assigned("a")
    # Both brokers may need a moment to load the group's state.
    told = set()

    def answered() -> bool:
        group.sessions["a"] = FIRST
        answer = group.fetch(None, "a", partitions=(0, 1), MinBytes=0)
        told.update(p["PartitionIndex"] for t in answer["Responses"] for p in t["Partitions"])
        return len(told) == 2

    s.until(answered, "both partitions are in an answer")
    group.fetch("nothing new", "a", partitions=(), MinBytes=0)
    s.append(topic, (b"1", b"2"))
    group.fetch("records", "a", partitions=(), MinBytes=0)
    s.append(topic, (b"3", b"4"))
    forgotten = [{"TopicId": s.metadata(topic)["TopicId"], "Partitions": [0]}]
    group.fetch("answers for a partition that it forgets", "a", answers=[(0, 1, ACCEPT)], MinBytes=0, ForgottenTopicsData=forgotten)
    group.fetch("has forgotten it", "a", partitions=(), MinBytes=0)


@scenario("ShareGroupHeartbeat")
def wrong(s: Session) -> None:
    """Requests that say too little, or nonsense."""
    topic = s.topic("read")[0]
    group = Members(s, topic)
    group.join("no member id", "a", MemberId="")
    group.join("a member id that is too long", "a", MemberId="x" * 37)
    group.join("no group id", "a", GroupId="")
    group.join("an empty rack", "a", RackId="")
    group.join("no topics", "a", SubscribedTopicNames=None)
    group.join("an empty list of topics", "a", SubscribedTopicNames=[])
    group.beat("an epoch that does not exist", "a", -2)
    group.fetch("a group id that is null", "a", GroupId=None)
    group.fetch("a member id that is null", "a", MemberId=None)
    group.fetch("a topic that does not exist", "a", topic_id=uuid.UUID(int=77))
    group.fetch("answers in the first request", "a", session=FIRST, answers=[(0, 0, ACCEPT)])
    group.answer("answers in a session's first request", "a", (0, 0, ACCEPT), session=FIRST)


@scenario("AlterShareGroupOffsets")
def administration(s: Session) -> None:
    """Where the group is, moved, and taken out of topics."""
    topic, other = s.topic("read")[0], s.topic("other")[0]
    s.append(topic, tuple(b"%d" % n for n in range(10)))
    group = Members(s, topic)
    group.offsets("of no group")
    alter = lambda label, *offsets, name=topic: s.ask(label, "AlterShareGroupOffsets", {"GroupId": group.id, "Topics": [  # noqa: E731
        {"TopicName": name, "Partitions": [{"PartitionIndex": p, "StartOffset": o} for p, o in offsets]}]}, 0)
    delete = lambda label, *topics: s.ask(label, "DeleteShareGroupOffsets", {"GroupId": group.id, "Topics": [{"TopicName": t} for t in topics]}, 0)  # noqa: E731
    alter("a new group", (0, 5), (7, 5))
    group.offsets("all")
    group.offsets("some", [{"TopicName": topic, "Partitions": [0]}])
    group.offsets("of a partition that does not exist", [{"TopicName": topic, "Partitions": [7]}])
    group.offsets("of a topic that does not exist", [{"TopicName": "nowhere", "Partitions": [0]}])
    group.join("joins", "a")
    alter("while it has a member", (0, 3))
    delete("while it has a member", topic)
    group.until_assigned("a")
    group.until_served("a")
    group.fetch("from where it was set", "a")
    group.fetch("ends its session", "a", session=LAST, partitions=())
    group.beat("leaves", "a", LEAVING)
    delete("of topics", topic, other, "nowhere")
    group.offsets("none")
    s.ask("deleted", "DeleteGroups", {"GroupsNames": [group.id]}, 2)
    group.describe("gone")


@scenario("ShareGroupHeartbeat")
def dead_letters(s: Session) -> None:
    """Records that the group gives up go to a topic, with or without a copy (KIP-1191)."""
    topic = s.topic("read", partitions=2)[0]
    letters = s.topic("letters", prefix="dlq.", errors_deadletterqueue_group_enable="true")
    for number in (b"1", b"2", b"3"):
        s.append(topic, (number, number), partition=1, keys=[b"k", None], headers=[(b"h", b"1"), (b"__dlq.errors.topic", b"an older one")])
    group = Members(s, topic)
    group.configure("errors.deadletterqueue.topic.name", letters[0])
    group.join("joins", "a")
    group.until_assigned("a")
    group.until_served("a", partitions=(1,))
    group.fetch("rejects some", "a", answers=[(0, 1, REJECT)], partitions=(1,))
    letter(s, "described", letters, 2)
    group.configure("errors.deadletterqueue.copy.record.enable", "true")
    # Kafka's leaders hear of it a moment later.
    time.sleep(0.5)
    group.fetch("rejects more", "a", answers=[(2, 3, RELEASE, REJECT)], partitions=(1,))
    letter(s, "copied", letters, 3)
    for _ in range(4):
        group.fetch("gives back what comes again", "a", answers=[(2, 2, RELEASE)], partitions=(1,))
    letter(s, "delivered too often", letters, 4)
    group.fetch("ends its session", "a", session=LAST, partitions=())
    group.beat("leaves", "a", LEAVING)


def letter(s: Session, label: str, topic: tuple[str, str], count: int) -> None:
    """Records the last record of a topic, without its time, once there are so many."""
    s.until(lambda: s.end_offset(topic[0], 0) >= count, f"{count} dead letters")
    answer = s.quiet("Fetch", {"ReplicaId": -1, "MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": 1 << 20, "Topics": [
        {"Topic": topic[0], "Partitions": [{"Partition": 0, "FetchOffset": count - 1, "PartitionMaxBytes": 1 << 20}]}]}, 12)
    last = records.decode(answer["Responses"][0]["Partitions"][0]["Records"])[-1]["Records"][-1]
    s.keep(label, "Fetch", 12, {}, {field: last[field] for field in ("Key", "Value", "Headers")})


@scenario("OffsetFetch", versions=(8, 10))
def no_committed_offsets(s: Session) -> None:
    """A share group keeps its positions elsewhere."""
    topic = s.topic("read")[0]
    group = Members(s, topic)
    group.join("set-up: a member", "a")
    fetch(s, "of a topic", group.id, {topic: [0, 1]})
    fetch(s, "all", group.id, None)
