import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends each line of its input to the topic "records", and prints its offset, or -1 if it fails. */
public class LineProducer {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var lines = new Scanner(System.in)) {
            while (lines.hasNextLine()) {
                String line = lines.nextLine();
                producer.send(
                        new ProducerRecord<>("records", line, line),
                        (stored, error) -> System.out.println("offset " + stored.offset() + " " + line));
            }
        }
    }
}
