package compat;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.errors.GroupSubscribedToTopicException;
import org.apache.kafka.common.errors.InvalidRegularExpression;
import org.apache.kafka.common.errors.UnreleasedInstanceIdException;
import org.apache.kafka.common.errors.UnsupportedAssignorException;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Groups whose partitions the broker assigns (KIP-848), and groups that change their protocol while they work. */
@Execution(ExecutionMode.CONCURRENT)
class ConsumerProtocolTest {
    private static final Object[] NEW = {"group.protocol", "consumer"};

    /** A group whose members send heartbeats often, so that tests need not wait. */
    private static String group(String prefix) {
        String group = Kit.unique(prefix);
        configure(group, "consumer.heartbeat.interval.ms", "300");
        return group;
    }

    private static void configure(String group, String name, String value) {
        try (Admin admin = Kit.admin()) {
            AlterConfigOp set = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
            Kit.get(admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(set))).all());
        }
    }

    private static ConsumerGroupDescription described(String group) {
        try (Admin admin = Kit.admin()) {
            return Kit.get(admin.describeConsumerGroups(List.of(group)).describedGroups().get(group));
        }
    }

    @Test
    void aGroupGrowsToIdleMembersAndShrinks() {
        String topic = Kit.topic("new", 4);
        String group = group("new");
        List<TopicPartition> all = Kit.partitions(topic, 4);
        List<Member> members = new ArrayList<>();
        try {
            Integer[][] shares = {{4}, {2, 2}, {1, 1, 2}, {1, 1, 1, 1}, {0, 1, 1, 1, 1}};
            for (Integer[] share : shares) {
                members.add(new Member(group, topic, NEW));
                Member.awaitShares(members, all, share);
            }
            // A member without partitions is also in the group after its first heartbeat.
            Kit.awaitEquals(5, 20, () -> described(group).members().size());
            Kit.awaitEquals(GroupState.STABLE, 20, () -> described(group).groupState());
            ConsumerGroupDescription told = described(group);
            assertEquals(List.of(GroupType.CONSUMER, GroupState.STABLE, "uniform"), List.of(told.type(), told.groupState(), told.partitionAssignor()));
            assertEquals(told.groupEpoch(), told.targetAssignmentEpoch());
            while (members.size() > 2) {
                members.remove(0).close();
            }
            Member.awaitShares(members, all, 2, 2);
            assertEquals(List.of(), members.get(0).lost);
        } finally {
            members.forEach(Member::close);
        }
        members.forEach(member -> assertEquals(null, member.failure()));
        assertEquals(GroupState.EMPTY, described(group).groupState());
    }

    @Test
    void nothingIsLostWhileAGroupMovesToTheNewProtocolAndBack() throws InterruptedException {
        for (String assignor : List.of(RangeAssignor.class.getName(), CooperativeStickyAssignor.class.getName())) {
            Object[] old = {"partition.assignment.strategy", assignor};
            String topic = Kit.topic("moving", 6);
            String group = group("moving");
            int total = 6000;
            Thread source = new Thread(() -> {
                try (KafkaProducer<String, String> producer = Kit.producer()) {
                    for (int i = 0; i < total; i++) {
                        producer.send(new ProducerRecord<>(topic, i % 6, "k", Integer.toString(i)));
                        if (i % 10 == 0) {
                            Kit.sleepMs(10);
                        }
                    }
                }
            });
            List<TopicPartition> all = Kit.partitions(topic, 6);
            List<Member> running = new ArrayList<>();
            List<Member> everyone = new ArrayList<>();
            try {
                for (int i = 0; i < 3; i++) {
                    running.add(new Member(group, topic, old));
                }
                everyone.addAll(running);
                Member.awaitShares(running, all, 2, 2, 2);
                source.start();
                for (Object[] protocol : List.of(NEW, old)) {
                    for (int i = 0; i < 3; i++) {
                        running.remove(0).close();
                        Member next = new Member(group, topic, protocol);
                        running.add(next);
                        everyone.add(next);
                        Member.awaitShares(running, all, 2, 2, 2);
                    }
                    assertEquals(protocol == NEW ? GroupType.CONSUMER : GroupType.CLASSIC, described(group).type());
                }
                source.join();
                Kit.await("all " + total + " records", 30, () -> values(everyone).size() >= total);
                // A member that leaves begins a rebalance, in which the last commit of another one may be refused.
                Kit.awaitEquals((long) total, 30, () -> committedRecords(group, all));
            } finally {
                running.forEach(Member::close);
            }
            everyone.forEach(member -> assertEquals(null, member.failure()));
            assertEquals(Set.copyOf(Kit.numbers(0, total)), values(everyone));
            assertEquals(total, committedRecords(group, all));
        }
    }

    private static long committedRecords(String group, List<TopicPartition> partitions) {
        try (KafkaConsumer<String, String> observer = Kit.consumer("group.id", group)) {
            Map<TopicPartition, OffsetAndMetadata> committed = observer.committed(Set.copyOf(partitions));
            return committed.values().stream().mapToLong(offset -> offset == null ? 0 : offset.offset()).sum();
        }
    }

    private static Set<String> values(List<Member> members) {
        Set<String> values = new HashSet<>();
        members.forEach(member -> {
            synchronized (member.records) {
                values.addAll(Kit.values(member.records));
            }
        });
        return values;
    }

    @Test
    void aRegularExpressionFollowsTheTopics() {
        String first = Kit.topic("pattern", 2);
        String second = first + "-2";
        String group = group("pattern");
        try (KafkaConsumer<String, String> consumer = Kit.consumer("group.id", group, "group.protocol", "consumer")) {
            consumer.subscribe(new SubscriptionPattern("^" + first + "(-.+)?$"), new NoFetches(consumer));
            awaitAssigned(consumer, Map.of(first, 2));
            try (Admin admin = Kit.admin()) {
                Kit.get(admin.createTopics(List.of(new NewTopic(second, 3, (short) 1))).all());
                awaitAssigned(consumer, Map.of(first, 2, second, 3));
                // A failed ListOffsets would do the same harm as a failed fetch.
                consumer.assignment().forEach(consumer::position);
                Kit.get(admin.deleteTopics(List.of(first)).all());
            }
            awaitAssigned(consumer, Map.of(second, 3));
        }
        try (KafkaConsumer<String, String> consumer = Kit.consumer("group.id", group, "group.protocol", "consumer")) {
            consumer.subscribe(new SubscriptionPattern("a(?=b)"));
            refused(InvalidRegularExpression.class, consumer);
        }
    }

    /**
     * Avoids a bug of kafka-clients 4.4, also on Kafka. After a fetch from a deleted topic, a consumer with a regular
     * expression asks for the topic's metadata by id, and throws on an answer without a name. If the answer to a
     * heartbeat came in the same poll, it is lost, and the consumer sends no more heartbeats.
     */
    private record NoFetches(KafkaConsumer<?, ?> consumer) implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            consumer.pause(partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
    }

    private static void awaitAssigned(KafkaConsumer<?, ?> consumer, Map<String, Integer> partitionCounts) {
        Set<TopicPartition> expected = new HashSet<>();
        partitionCounts.forEach((topic, count) -> expected.addAll(Kit.partitions(topic, count)));
        Kit.awaitEquals(expected, 45, () -> {
            consumer.poll(Duration.ofMillis(100));
            return consumer.assignment();
        });
    }

    private static void refused(Class<? extends Exception> how, KafkaConsumer<?, ?> consumer) {
        Kit.await(how.getSimpleName(), 20, () -> {
            try {
                consumer.poll(Duration.ofMillis(100));
                return false;
            } catch (RuntimeException e) {
                assertEquals(how, e.getClass());
                return true;
            }
        });
    }

    @Test
    void staticMembersKeepTheirPartitionsAndTheirNames() {
        String topic = Kit.topic("static", 4);
        String group = group("static");
        List<TopicPartition> all = Kit.partitions(topic, 4);
        Member other = new Member(group, topic, "group.protocol", "consumer", "group.instance.id", "other");
        Member first = new Member(group, topic, "group.protocol", "consumer", "group.instance.id", "first");
        List<Member> members = new ArrayList<>(List.of(other, first));
        try {
            Member.awaitShares(members, all, 2, 2);
            try (KafkaConsumer<String, String> second = Kit.consumer("group.id", group, "group.protocol", "consumer", "group.instance.id", "first")) {
                second.subscribe(List.of(topic));
                refused(UnreleasedInstanceIdException.class, second);
            }
            Set<TopicPartition> before = first.assignment();
            int changes = other.given.size();
            first.close();
            members.set(1, new Member(group, topic, "group.protocol", "consumer", "group.instance.id", "first"));
            Member.awaitShares(members, all, 2, 2);
            assertEquals(before, members.get(1).assignment());
            assertEquals(changes, other.given.size(), "a static member's restart moved partitions");
            assertNotEquals(first.memberId(), members.get(1).memberId());
        } finally {
            members.forEach(Member::close);
        }
    }

    @Test
    void administratorsAreHeldToTheRules() {
        String topic = Kit.topic("admin", 1);
        String group = group("admin");
        Member member = new Member(group, topic, "group.protocol", "consumer", "group.remote.assignor", "range");
        Set<TopicPartition> all = Set.copyOf(Kit.partitions(topic, 1));
        try (Admin admin = Kit.admin()) {
            Kit.fill(topic, 0, 10);
            Member.awaitShares(List.of(member), all, 1);
            Kit.await("the records", 20, () -> member.records.size() == 10);
            assertEquals("range", described(group).partitionAssignor());
            assertTrue(Kit.get(admin.listGroups(new ListGroupsOptions().withTypes(Set.of(GroupType.CONSUMER))).all())
                    .stream().anyMatch(listed -> listed.groupId().equals(group)));
            Kit.fails(GroupNotEmptyException.class, admin.deleteConsumerGroups(List.of(group)).all());
            Kit.fails(GroupSubscribedToTopicException.class, admin.deleteConsumerGroupOffsets(group, all).partitionResult(all.iterator().next()));
            member.close();
            Kit.get(admin.deleteConsumerGroupOffsets(group, all).all());
            Kit.get(admin.deleteConsumerGroups(List.of(group)).all());
        } finally {
            member.close();
        }
        try (KafkaConsumer<String, String> consumer = Kit.consumer("group.id", group, "group.protocol", "consumer", "group.remote.assignor", "nobody's")) {
            consumer.subscribe(List.of(topic));
            refused(UnsupportedAssignorException.class, consumer);
        }
    }
}
