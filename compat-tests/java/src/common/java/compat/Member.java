package compat;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * One member of a group on its own thread, like a typical application. It commits processed records at each poll and
 * before partitions are revoked, and records its rebalances.
 */
final class Member implements AutoCloseable {
    private final KafkaConsumer<String, String> consumer;
    private final Thread thread;
    private volatile boolean stopping;
    private volatile Set<TopicPartition> assignment = Set.of();
    private volatile int generation = -1;
    private volatile String memberId = "";
    private volatile Throwable failure;
    /** How long it takes to give partitions up, after their commit. */
    volatile int revocationMs;
    private boolean mustCommitAgain;
    private final Map<TopicPartition, Long> handled = new HashMap<>();
    final List<ConsumerRecord<String, String>> records = Collections.synchronizedList(new ArrayList<>());
    final List<Set<TopicPartition>> given = Collections.synchronizedList(new ArrayList<>());
    final List<Set<TopicPartition>> taken = Collections.synchronizedList(new ArrayList<>());
    final List<Set<TopicPartition>> lost = Collections.synchronizedList(new ArrayList<>());

    Member(String group, String topic, Object... pairs) {
        List<Object> settings = new ArrayList<>(List.of("group.id", group, "max.poll.records", 50));
        // In the new protocol, the broker tells the members how often to send heartbeats.
        if (!Arrays.asList(pairs).contains("group.protocol")) {
            settings.addAll(List.of("heartbeat.interval.ms", 300));
        }
        settings.addAll(Arrays.asList(pairs));
        consumer = Kit.consumer(settings.toArray());
        thread = new Thread(() -> run(topic), "member of " + group);
        thread.start();
    }

    private void run(String topic) {
        try {
            consumer.subscribe(List.of(topic), new Diary());
            while (!stopping) {
                boolean any = false;
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    records.add(record);
                    handled.put(new TopicPartition(record.topic(), record.partition()), record.offset() + 1);
                    any = true;
                }
                if (any || mustCommitAgain) {
                    commit(consumer.assignment());
                }
                memberId = consumer.groupMetadata().memberId();
                generation = consumer.groupMetadata().generationId();
                assignment = Set.copyOf(consumer.assignment());
            }
        } catch (Throwable e) {
            failure = e;
        } finally {
            assignment = Set.of();
            try {
                consumer.close();
            } catch (RuntimeException e) {
                failure = failure == null ? e : failure;
            }
        }
    }

    private void commit(Collection<TopicPartition> partitions) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (TopicPartition tp : partitions) {
            if (handled.containsKey(tp)) {
                offsets.put(tp, new OffsetAndMetadata(handled.get(tp)));
            }
        }
        mustCommitAgain = false;
        try {
            consumer.commitSync(offsets);
        } catch (org.apache.kafka.common.errors.RebalanceInProgressException e) {
            // A rebalance has begun. The next poll completes it, but a cooperative member may keep its partitions.
            mustCommitAgain = true;
        } catch (org.apache.kafka.clients.consumer.CommitFailedException e) {
            // The group has gone on without this member. Others read these records again.
        }
    }

    Set<TopicPartition> assignment() {
        if (failure != null) {
            throw new AssertionError("a member died", failure);
        }
        return assignment;
    }

    int generation() {
        return generation;
    }

    String memberId() {
        return memberId;
    }

    Throwable failure() {
        return failure;
    }

    /** Stops polling and closes the consumer, which leaves the group. A static member stays in it. */
    @Override
    public void close() {
        stopping = true;
        try {
            thread.join(20_000);
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        }
        if (thread.isAlive()) {
            throw new AssertionError("a member did not stop");
        }
    }

    /** Waits until the members' assignments are disjoint, cover {@code partitions}, and have these sizes (sorted). */
    static void awaitShares(List<Member> members, Collection<TopicPartition> partitions, Integer... sortedSizes) {
        Kit.await("shares " + List.of(sortedSizes) + " of " + partitions, 30, () -> {
            List<Integer> sizes = new ArrayList<>();
            Set<TopicPartition> union = new HashSet<>();
            for (Member member : members) {
                Set<TopicPartition> share = member.assignment();
                sizes.add(share.size());
                union.addAll(share);
            }
            Collections.sort(sizes);
            return sizes.equals(List.of(sortedSizes))
                    && union.equals(new HashSet<>(partitions))
                    && union.size() == sizes.stream().mapToInt(Integer::intValue).sum();
        });
    }

    private final class Diary implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            given.add(Set.copyOf(partitions));
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            taken.add(Set.copyOf(partitions));
            commit(partitions);
            // Others go on from here. An old offset must not overwrite theirs when the partition comes back.
            handled.keySet().removeAll(partitions);
            Kit.sleepMs(revocationMs);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            lost.add(Set.copyOf(partitions));
            handled.keySet().removeAll(partitions);
        }
    }
}
