import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a group, with Kafka's own client. ../member_programs.py describes its input and output. */
public class Member {
    private static volatile boolean stopping;

    public static void main(String[] arguments) {
        var closed = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            stopping = true;
            closed.join();
        }));
        try (var consumer = new KafkaConsumer<>(settings(), new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(System.getenv("KAFKA_TOPIC")), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    for (var one : partitions) {
                        report("assigned " + one.partition());
                        report("owns " + one.partition() + " " + consumer.groupMetadata().generationId());
                    }
                }

                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
            });
            while (!stopping) {
                for (var record : consumer.poll(Duration.ofMillis(500))) {
                    report("read " + record.partition() + " " + record.offset() + " " + record.value());
                }
            }
        } finally {
            closed.complete(null);
        }
    }

    private static Properties settings() {
        var settings = new Properties();
        settings.put("bootstrap.servers", System.getenv("KAFKA_SERVER"));
        settings.put("security.protocol", "SASL_SSL");
        settings.put("ssl.truststore.type", "PEM");
        settings.put("ssl.truststore.location", System.getenv("SSL_CERT_FILE"));
        settings.put("sasl.mechanism", "PLAIN");
        settings.put("sasl.jaas.config", "org.apache.kafka.common.security.plain.PlainLoginModule required"
                + " username=\"$ConnectionString\" password=\"" + System.getenv("KAFKA_PASSWORD") + "\";");
        settings.put("group.id", System.getenv("KAFKA_GROUP"));
        settings.put("auto.offset.reset", "earliest");
        settings.put("session.timeout.ms", "10000");
        return settings;
    }

    private static void report(String line) {
        System.out.print(ProcessHandle.current().pid() + " " + line + "\n");
    }
}
