import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Java applications that know only the shared address. The arguments are a properties file, a topic and the names of the applications.
 * Each prints the events that followers.py reads, and is restarted only after an exception has ended it.
 */
public record Clients(String file, String topic, String name, AtomicLong sent) {
    private static final int PARTITIONS = 2;

    public static void main(String[] args) {
        for (var name : List.of(args).subList(2, args.length)) {
            new Thread(new Clients(args[0], args[1], name, new AtomicLong())::supervise, name).start();
        }
    }

    private void supervise() {
        while (true) {
            try {
                run();
            } catch (Exception error) {
                print("exited", error.toString().replace('\n', ' '));
                pause(1_000);
            }
        }
    }

    private void run() throws Exception {
        var properties = new Properties();
        try (var reader = new FileReader(file)) {
            properties.load(reader);
        }
        properties.put("client.id", name);

        if (name.contains("idempotent")) {
            produce(properties);
        } else if (name.contains("transactional")) {
            transact(properties);
        } else {
            consume(properties);
        }
    }

    /** Continues after each failed send, unless it is not authorized. */
    private void produce(Properties properties) {
        var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
        var denial = new AtomicReference<AuthorizationException>();
        try {
            while (denial.get() == null) {
                var record = nextRecord();
                producer.send(record, (metadata, error) -> {
                    if (error == null) {
                        print("acknowledged", record.value());
                    } else if (error instanceof AuthorizationException denied) {
                        denial.set(denied);
                    } else {
                        print("failed", error.getClass().getSimpleName());
                    }
                });
                pause(200);
            }
            throw denial.get();
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    private void transact(Properties properties) {
        properties.put("transactional.id", "tm-" + name);
        var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
        try {
            producer.initTransactions();
            while (true) {
                var record = nextRecord();
                producer.beginTransaction();
                producer.send(record);
                producer.commitTransaction();
                print("acknowledged", record.value());
                pause(500);
            }
        } finally {
            producer.close(Duration.ZERO);
        }
    }

    private void consume(Properties properties) {
        properties.put("group.id", "tm-" + name);
        properties.put("group.protocol", name.contains("kip848") ? "consumer" : "classic");
        properties.put("isolation.level", "read_committed");
        properties.put("auto.offset.reset", "earliest");

        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            if (name.contains("assign")) {
                consumer.assign(List.of(new TopicPartition(topic, 0), new TopicPartition(topic, 1)));
            } else {
                consumer.subscribe(List.of(topic));
            }

            while (true) {
                var records = consumer.poll(Duration.ofMillis(500));
                records.forEach(record -> print("received", record.value()));

                var leader = records.isEmpty() ? null : consumer.partitionsFor(topic).get(0).leader();
                if (leader != null) {
                    print("reads-from", leader.port());
                }
                pause(200);
            }
        }
    }

    private ProducerRecord<String, String> nextRecord() {
        var number = sent.getAndIncrement();
        return new ProducerRecord<>(topic, (int) (number % PARTITIONS), name, name + "-" + number);
    }

    private void print(String event, Object detail) {
        System.out.println(String.join("\t", "event", name, event, String.valueOf(System.currentTimeMillis()), detail.toString()));
    }

    private static void pause(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
