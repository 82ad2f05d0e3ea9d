package compat;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.StreamsGroupDescription;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** Kafka Streams with both protocols: the application's leader assigns the tasks (classic), or the broker does (KIP-1071). */
@Execution(ExecutionMode.CONCURRENT)
class StreamsTest {
    private static final int PARTITIONS = 3;

    // Its four cases start many JVMs at once.
    @Timeout(240)
    @ParameterizedTest
    @CsvSource({"classic,at_least_once", "streams,at_least_once", "classic,exactly_once_v2", "streams,exactly_once_v2"})
    void wordsAreCountedAlthoughInstancesAndTheBrokerAreKilled(String protocol, String guarantee) throws Exception {
        String application = "count-" + protocol + "-" + guarantee;
        try (OwnBroker broker = new OwnBroker()) {
            String address = broker.bootstrap();
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
                for (String topic : List.of(WordCount.LINES, WordCount.COUNTS)) {
                    Kit.get(admin.createTopics(List.of(new NewTopic(topic, PARTITIONS, (short) 1))).all());
                    Kit.awaitServed(admin, topic, PARTITIONS);
                }
                if (protocol.equals("streams")) {
                    configure(admin, application);
                }
                List<Instance> instances = new ArrayList<>();
                try (KafkaProducer<String, String> producer = Kit.producer("bootstrap.servers", address);
                        KafkaConsumer<String, String> counts = counts(address, guarantee)) {
                    Map<String, Integer> known = new HashMap<>();
                    instances.add(new Instance(application, protocol, guarantee, address));
                    write(producer, 0, 100);
                    await(counts, known, guarantee, 100);
                    instances.add(new Instance(application, protocol, guarantee, address));
                    write(producer, 100, 200);
                    await(counts, known, guarantee, 200);
                    if (protocol.equals("streams")) {
                        see(admin, application);
                    }
                    // The other instance goes on with the tasks of the killed one.
                    instances.get(0).kill();
                    write(producer, 200, 300);
                    await(counts, known, guarantee, 300);
                    broker.kill();
                    broker.start();
                    write(producer, 300, 400);
                    await(counts, known, guarantee, 400);
                    // Nobody is left, and a new instance knows all earlier lines.
                    instances.get(1).kill();
                    write(producer, 400, 500);
                    instances.add(new Instance(application, protocol, guarantee, address));
                    await(counts, known, guarantee, 500);
                    awaitPurge(admin, application + "-words-repartition");
                } finally {
                    for (Instance instance : instances) {
                        instance.kill();
                    }
                }
            }
        }
    }

    /** Silent members are gone after a short time. */
    private static void configure(Admin admin, String group) {
        List<AlterConfigOp> set = new ArrayList<>();
        for (Map.Entry<String, String> entry : Map.of(
                        "streams.session.timeout.ms", "3000", "streams.heartbeat.interval.ms", "300", "streams.initial.rebalance.delay.ms", "0")
                .entrySet()) {
            set.add(new AlterConfigOp(new ConfigEntry(entry.getKey(), entry.getValue()), AlterConfigOp.OpType.SET));
        }
        Kit.get(admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), set)).all());
    }

    /** Ottla compares a purge with the group's offset, which must not hold it up. */
    private static void awaitPurge(Admin admin, String topic) {
        Map<TopicPartition, OffsetSpec> starts = new HashMap<>();
        for (int partition = 0; partition < PARTITIONS; partition++) {
            starts.put(new TopicPartition(topic, partition), OffsetSpec.earliest());
        }
        Kit.await("a purge", 60, () -> Kit.get(admin.listOffsets(starts).all()).values().stream().anyMatch(start -> start.offset() > 0));
    }

    /** What administrators see while both instances work. */
    private static void see(Admin admin, String group) {
        Kit.await("a stable group with two instances", 30, () -> {
            StreamsGroupDescription told = Kit.get(admin.describeStreamsGroups(List.of(group)).describedGroups().get(group));
            return told.groupState() == GroupState.STABLE
                    && told.members().stream().filter(member -> !member.assignment().activeTasks().isEmpty()).count() == 2;
        });
        StreamsGroupDescription told = Kit.get(admin.describeStreamsGroups(List.of(group)).describedGroups().get(group));
        assertEquals(2, told.subtopologies().size());
        int tasks = told.members().stream()
                .flatMap(member -> member.assignment().activeTasks().stream())
                .mapToInt(ids -> ids.partitions().size())
                .sum();
        assertEquals(2 * PARTITIONS, tasks);
        GroupListing listed = Kit.get(admin.listGroups().all()).stream().filter(one -> one.groupId().equals(group)).findAny().orElseThrow();
        assertEquals(GroupType.STREAMS, listed.type().orElseThrow());
        var offsets = Kit.get(admin.listStreamsGroupOffsets(Map.of(group, new org.apache.kafka.clients.admin.ListStreamsGroupOffsetsSpec()))
                .partitionsToOffsetAndMetadata(group));
        assertTrue(offsets.containsKey(new TopicPartition(WordCount.LINES, 0)), offsets::toString);
    }

    /** Each line has two words: one that all lines have, and one that every tenth line has. */
    private static void write(KafkaProducer<String, String> producer, int from, int to) {
        for (int number = from; number < to; number++) {
            producer.send(new ProducerRecord<>(WordCount.LINES, number % PARTITIONS, Integer.toString(number), "all word" + number % 10));
        }
        producer.flush();
    }

    private static KafkaConsumer<String, String> counts(String address, String guarantee) {
        String isolation = guarantee.equals("at_least_once") ? "read_uncommitted" : "read_committed";
        KafkaConsumer<String, String> consumer =
                Kit.consumer("bootstrap.servers", address, "auto.offset.reset", "earliest", "isolation.level", isolation);
        consumer.assign(java.util.stream.IntStream.range(0, PARTITIONS).mapToObj(p -> new TopicPartition(WordCount.COUNTS, p)).toList());
        consumer.seekToBeginning(consumer.assignment());
        return consumer;
    }

    private static void await(KafkaConsumer<String, String> counts, Map<String, Integer> known, String guarantee, int lines) {
        Map<String, Integer> wanted = new HashMap<>(Map.of("all", lines));
        for (int i = 0; i < 10; i++) {
            wanted.put("word" + i, lines / 10);
        }
        try {
            Kit.await("the counts of " + lines + " lines", 90, () -> {
                counts.poll(Duration.ofMillis(200)).forEach(record -> {
                    int count = Integer.parseInt(record.value());
                    Integer before = known.put(record.key(), count);
                    if (guarantee.equals("exactly_once_v2")) {
                        assertEquals((before == null ? 0 : before) + 1, count, () -> "the next count of " + record.key());
                    }
                });
                return known.equals(wanted);
            });
        } catch (AssertionError error) {
            throw new AssertionError("counts are " + known, error);
        }
    }

    /** An instance of the application in its own process, so that it can be killed. */
    private static final class Instance {
        private final Path folder;
        private final Process process;

        Instance(String application, String protocol, String guarantee, String address) throws IOException {
            folder = Files.createTempDirectory("instance-");
            List<String> command = new ArrayList<>(List.of(
                    Path.of(System.getProperty("java.home"), "bin", "java").toString(), "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
                    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", System.getProperty("java.class.path"), WordCount.class.getName(),
                    "application.id", application, "bootstrap.servers", address, "group.protocol", protocol, "state.dir", folder.toString(),
                    // The transaction of a killed instance must end before others go on.
                    "processing.guarantee", guarantee, "producer.transaction.timeout.ms", "3000"));
            if (protocol.equals("classic")) {
                command.addAll(List.of("session.timeout.ms", "3000", "heartbeat.interval.ms", "300"));
            }
            process = new ProcessBuilder(command).inheritIO().start();
        }

        void kill() throws InterruptedException, IOException {
            process.destroyForcibly().waitFor();
            if (!Files.exists(folder)) {
                return;
            }
            try (var files = Files.walk(folder)) {
                files.sorted(java.util.Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
            }
        }
    }
}
