import java.util.List;
import java.util.StringJoiner;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;

/** A record as a line of text: topic, partition, timestamp, key, value and headers, with tabs between them. */
class Lines {
    static String of(ProducerRecord<String, String> record) {
        var headers = new StringJoiner(",");
        record.headers().forEach(header -> headers.add(header.key() + "=" + new String(header.value())));

        return String.join("\t", record.topic(), record.partition().toString(), record.timestamp().toString(), record.key(),
            record.value(), headers.toString());
    }

    static String of(ConsumerRecord<String, String> record) {
        return of(new ProducerRecord<>(record.topic(), record.partition(), record.timestamp(), record.key(), record.value(), record.headers()));
    }

    static ProducerRecord<String, String> parse(List<String> fields) {
        var value = fields.get(4).equals("null") ? null : fields.get(4);
        var record = new ProducerRecord<>(fields.get(0), Integer.valueOf(fields.get(1)), Long.valueOf(fields.get(2)), fields.get(3), value);
        for (var header : fields.get(5).split(",")) {
            var keyAndValue = header.split("=");
            record.headers().add(keyAndValue[0], keyAndValue[1].getBytes());
        }
        return record;
    }
}
