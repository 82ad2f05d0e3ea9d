import java.util.Collections;
import java.util.Properties;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

/** The program that clients.py describes, for kafka-clients from 0.9 on. */
public class Exchange {
    public static void main(String[] arguments) throws Exception {
        String name = arguments[1];
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("client.id", name);
        settings.put("group.id", name);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", "false");
        settings.put("linger.ms", "1000");
        for (String part : new String[] {"key", "value"}) {
            settings.put(part + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            settings.put(part + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        for (String codec : arguments[3].split(",")) {
            settings.put("compression.type", codec);
            try (var producer = new KafkaProducer<String, String>(settings)) {
                for (int number = 0; number < 3; number++) {
                    producer.send(new ProducerRecord<>(name, (codec + number).repeat(20)));
                }
            }
        }
        try (var consumer = new KafkaConsumer<String, String>(settings)) {
            consumer.subscribe(Collections.singletonList(name));
            for (int left = Integer.parseInt(arguments[2]); left > 0; ) {
                for (var record : consumer.poll(100)) {
                    System.out.println(record.offset() + " " + record.value());
                    left--;
                }
            }
            consumer.commitSync();
        }
    }
}
