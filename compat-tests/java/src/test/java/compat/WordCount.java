package compat;

import java.util.Arrays;
import java.util.Map;
import java.util.Properties;
import java.util.TreeSet;
import java.util.stream.Collectors;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * A Kafka Streams application that counts the lines in which each word occurs. Its key is the number of a line. After a failure,
 * some lines may come twice (at_least_once), so it remembers the numbers of a word's lines.
 */
final class WordCount {
    static final String LINES = "lines";
    static final String COUNTS = "counts";

    private WordCount() {}

    /** Runs one instance until the process ends. Arguments: pairs of a setting and its value. */
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        for (int i = 0; i + 1 < arguments.length; i += 2) {
            settings.put(arguments[i], arguments[i + 1]);
        }
        KafkaStreams streams = start(settings);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    }

    static KafkaStreams start(Map<?, ?> given) {
        Properties settings = new Properties();
        settings.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 200);
        settings.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, 1000);
        settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        settings.put(StreamsConfig.REPLICATION_FACTOR_CONFIG, 1);
        settings.putAll(given);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(LINES, Consumed.with(Serdes.String(), Serdes.String()))
                .flatMap((number, line) -> Arrays.stream(line.split(" ")).map(word -> KeyValue.pair(word, number)).toList())
                .groupByKey(Grouped.with("words", Serdes.String(), Serdes.String()))
                .aggregate(
                        () -> "",
                        (word, number, before) -> with(before, number),
                        Materialized.<String, String>as(Stores.inMemoryKeyValueStore("lines-of-word"))
                                .withKeySerde(Serdes.String())
                                .withValueSerde(Serdes.String()))
                .toStream()
                .mapValues(numbers -> Integer.toString(numbers.split(",").length))
                .to(COUNTS, Produced.with(Serdes.String(), Serdes.String()));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.start();
        return streams;
    }

    private static String with(String numbers, String number) {
        TreeSet<String> all = Arrays.stream(numbers.split(",")).filter(one -> !one.isEmpty()).collect(Collectors.toCollection(TreeSet::new));
        all.add(number);
        return String.join(",", all);
    }
}
