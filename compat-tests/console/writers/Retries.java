import java.util.Map;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** A Spring application whose one order goes through a retry topic to orders-dlt. */
@EnableKafka
public class Retries {
    static final Map<String, Object> SETTINGS =
            Map.of("bootstrap.servers", System.getenv("OTTLA_BOOTSTRAP"), "auto.offset.reset", "earliest");

    public static class Listener {
        @RetryableTopic(attempts = "2", autoCreateTopics = "false", autoStartDltHandler = "false")
        @KafkaListener(topics = "orders", groupId = "shop")
        public void take(String order) {
            throw new IllegalStateException("out of stock");
        }
    }

    @Bean
    Listener listener() {
        return new Listener();
    }

    @Bean
    ThreadPoolTaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }

    @Bean
    KafkaTemplate<Long, String> kafkaTemplate() {
        var template = new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(SETTINGS, new LongSerializer(), new StringSerializer()));
        template.send("orders", 9_007_199_254_740_993L, "{\"name\":\"M\\u00fcller\"}");
        return template;
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<Long, String> kafkaListenerContainerFactory() {
        var factory = new ConcurrentKafkaListenerContainerFactory<Long, String>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(SETTINGS, new LongDeserializer(), new StringDeserializer()));
        return factory;
    }

    public static void main(String[] arguments) {
        // The launcher for source files has a class loader of its own.
        Thread.currentThread().setContextClassLoader(Retries.class.getClassLoader());
        new AnnotationConfigApplicationContext(Retries.class);
    }
}
