package warehouse;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import tools.jackson.databind.json.JsonMapper;

/** The warehouse on Kafka. It reads the system properties brokers and prefix. */
public class KafkaWarehouse {
  private static final String BROKERS = System.getProperty("brokers");
  private static final String PREFIX = System.getProperty("prefix", "");
  private static final JsonMapper JSON = new JsonMapper();

  public static void main(String[] args) throws Exception {
    var participant = new Participant();
    Map<String, Object> reading = Map.of("bootstrap.servers", BROKERS, "group.id", PREFIX + "warehouse",
        "auto.offset.reset", "earliest", "enable.auto.commit", false, "metadata.max.age.ms", 1000,
        "allow.auto.create.topics", false); // the publisher creates them, with safe settings
    try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer());
        var producer = new KafkaProducer<>(Map.of("bootstrap.servers", BROKERS), new StringSerializer(), new StringSerializer())) {
      consumer.subscribe(Stream.of("order.returned", "stock.reserve", "stock.release", "stock.ship").map(PREFIX::concat).toList());
      while (true) {
        for (var record : consumer.poll(Duration.ofSeconds(1))) {
          var result = record.topic().endsWith("order.returned") ? returned(record) : command(participant, record);
          if (result != null) {
            producer.send(result).get();
          }
        }
        consumer.commitSync();
      }
    }
  }

  private static ProducerRecord<String, String> returned(ConsumerRecord<String, String> record) {
    var order = JSON.readValue(record.value(), Order.class);
    var result = new ProducerRecord<>(PREFIX + "order.reversed", record.key(), JSON.writeValueAsString(order.reversal()));
    // The id derives from the request's, so that the receiver drops the result of a redelivery.
    var id = new String(record.headers().lastHeader("cap-msg-id").value(), UTF_8);
    result.headers().add("cap-msg-id", (id + "-reversed").getBytes(UTF_8));
    return result;
  }

  private static ProducerRecord<String, String> command(Participant participant, ConsumerRecord<String, String> record) throws Exception {
    var command = JSON.readTree(record.value());
    return participant.handle(command).map(reply -> {
      var result = new ProducerRecord<String, String>(PREFIX + command.get("reply_to").asString(), reply.toString());
      record.headers().headers("traceparent").forEach(result.headers()::add);
      return result;
    }).orElse(null);
  }
}
