import com.sun.tools.attach.VirtualMachine;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import java.util.zip.CRC32C;
import javax.management.ObjectName;
import javax.management.remote.JMXConnectorFactory;
import javax.management.remote.JMXServiceURL;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's own clients. Each line of standard input is a command with tabs between its words. An empty line ends each response.
 *
 * `digest SERVERS PATTERN` prints a checksum of offsets, timestamps, keys, values and headers for each partition.
 * `produce SERVERS TOPIC RECORDS RECORD-BYTES BATCH-BYTES CODEC SEED` appends records of text.
 * `transact SERVERS TOPIC PRODUCERS SECONDS` commits five records every 100 ms in each producer, and prints the number of commits.
 * `hold SERVERS TOPIC,TOPIC... TRANSACTION-SECONDS SECONDS` writes to each topic every second, in transactions that stay open so long.
 * `requests PID` prints for each API how many requests a broker has served, and the milliseconds that its handlers have spent on them.
 */
public class Clients {
    public static void main(String[] args) {
        var out = System.out;
        System.setOut(System.err);
        org.apache.log4j.LogManager.getLoggerRepository().setThreshold(org.apache.log4j.Level.WARN);
        new BufferedReader(new InputStreamReader(System.in)).lines().map(line -> line.split("\t")).forEach(words -> {
            if (words[0].equals("digest")) {
                digest(words[1], words[2], out);
            } else if (words[0].equals("transact")) {
                out.println(transact(words[1], words[2], Integer.parseInt(words[3]), Integer.parseInt(words[4])));
            } else if (words[0].equals("requests")) {
                requests(words[1], out);
            } else if (words[0].equals("hold")) {
                hold(words[1], words[2].split(","), Integer.parseInt(words[3]), Integer.parseInt(words[4]));
            } else {
                produce(words[1], words[2], Long.parseLong(words[3]), Integer.parseInt(words[4]), Integer.parseInt(words[5]), words[6],
                    new Text(Long.parseLong(words[7])));
            }
            out.println();
        });
    }

    private static void requests(String pid, PrintStream out) {
        try {
            var broker = VirtualMachine.attach(pid);
            var address = new JMXServiceURL(broker.startLocalManagementAgent());
            broker.detach();
            try (var connector = JMXConnectorFactory.connect(address)) {
                var beans = connector.getMBeanServerConnection();
                for (var name : beans.queryNames(new ObjectName("kafka.network:type=RequestMetrics,name=LocalTimeMs,request=*"), null)) {
                    long count = (Long) beans.getAttribute(name, "Count");
                    out.println(name.getKeyProperty("request") + " " + count + " " + count * (Double) beans.getAttribute(name, "Mean"));
                }
            }
        } catch (Exception error) {
            throw new IllegalStateException("cannot read the metrics of broker process " + pid, error);
        }
    }

    private static int transact(String servers, String topic, int producers, int seconds) {
        return IntStream.range(0, producers).mapToObj(number -> CompletableFuture.supplyAsync(() -> {
            Map<String, Object> config = Map.of("bootstrap.servers", servers, "transactional.id", topic + number, "linger.ms", 0);
            try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
                producer.initTransactions();
                int commits = 0;
                long period = 100_000_000L, now = System.nanoTime();
                long first = now + Math.floorMod(number * period / producers - now, period);
                for (long end = first + seconds * 1_000_000_000L - period; System.nanoTime() < end; commits++) {
                    // A producer makes up for a late commit. Otherwise a copier that keeps the cores busy would get a lighter load.
                    LockSupport.parkNanos(first + commits * period - System.nanoTime());
                    producer.beginTransaction();
                    IntStream.range(0, 5).forEach(n -> producer.send(new ProducerRecord<>(topic, new byte[200])));
                    producer.commitTransaction();
                }
                return commits;
            }
        }, task -> new Thread(task).start())).toList().stream().mapToInt(CompletableFuture::join).sum();
    }

    private static void hold(String servers, String[] topics, int transactionSeconds, int seconds) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", servers, "transactional.id", "hold", "transaction.timeout.ms", (transactionSeconds + 60) * 1000);
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            for (int left = seconds; left > 0; left -= transactionSeconds) {
                producer.beginTransaction();
                for (int second = 0; second < Math.min(left, transactionSeconds); second++) {
                    Arrays.stream(topics).forEach(topic -> producer.send(new ProducerRecord<>(topic, new byte[200])));
                    LockSupport.parkNanos(1_000_000_000L);
                }
                producer.commitTransaction();
            }
        }
    }

    private static void digest(String servers, String pattern, PrintStream out) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", servers, "isolation.level", "read_committed", "auto.offset.reset", "earliest",
            "max.poll.records", 100_000, "receive.buffer.bytes", -1, "fetch.max.wait.ms", 50);
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partitions = consumer.listTopics().values().stream().flatMap(list -> list.stream())
                .filter(info -> info.topic().matches(pattern))
                .map(info -> new TopicPartition(info.topic(), info.partition())).toList();
            consumer.assign(partitions);
            var ends = consumer.endOffsets(partitions);
            var sums = new TreeMap<String, CRC32C>();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var partition : records.partitions()) {
                    var sum = sums.computeIfAbsent(partition.toString(), name -> new CRC32C());
                    for (var record : records.records(partition)) {
                        sum.update(ByteBuffer.allocate(16).putLong(record.offset()).putLong(record.timestamp()).flip());
                        add(sum, record.key());
                        add(sum, record.value());
                        for (var header : record.headers()) {
                            add(sum, header.key().getBytes());
                            add(sum, header.value());
                        }
                    }
                }
            }
            sums.forEach((name, sum) -> out.println(name + " " + sum.getValue()));
        }
    }

    private static void add(CRC32C sum, byte[] bytes) {
        sum.update(bytes == null ? -1 : bytes.length);
        if (bytes != null) {
            sum.update(bytes);
        }
    }

    private static void produce(String servers, String topic, long records, int recordBytes, int batchBytes, String codec, Text text) {
        // With a codec batch.size limits the compressed bytes that the producer expects.
        Map<String, Object> config = Map.of(
            "bootstrap.servers", servers, "batch.size", batchBytes, "linger.ms", 1000, "acks", "1", "enable.idempotence", false,
            "compression.type", codec, "buffer.memory", 128L << 20, "max.request.size", Math.max(1 << 20, 2 * batchBytes));
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (long n = 0; n < records; n++) {
                producer.send(new ProducerRecord<>(topic, text.next(recordBytes)));
            }
        }
    }

    /** Fields such as `"word":"word 123456",` from 2,000 words and random numbers. They compress like business data, and no value repeats. */
    private static class Text {
        private static final int WORDS = 2000;
        /** Each piece is copied with this length, which is quicker than with its own. The next piece overwrites the rest. */
        private static final int SLOT = 16;

        // The pieces: each word as a key, each word as a value, the first three digits, the last three digits.
        private final byte[] pieces = new byte[(2 * WORDS + 2000) * SLOT];
        private final int[] lengths = new int[2 * WORDS + 2000];
        private final SplittableRandom random;
        private byte[] fields = new byte[0];

        Text(long seed) {
            var letters = new SplittableRandom(-1);
            for (int n = 0; n < WORDS; n++) {
                int length = letters.nextInt(3, 11);
                var word = new String(letters.ints(length, 'a', 'z' + 1).toArray(), 0, length);
                define(n, "\"" + word + "\":\"");
                define(WORDS + n, word + " ");
            }
            for (int n = 0; n < 1000; n++) {
                var digits = Integer.toString(1000 + n).substring(1);
                define(2 * WORDS + n, digits);
                define(2 * WORDS + 1000 + n, digits + "\",");
            }
            random = new SplittableRandom(seed);
        }

        private void define(int piece, String text) {
            lengths[piece] = text.length();
            System.arraycopy(text.getBytes(), 0, pieces, piece * SLOT, text.length());
        }

        byte[] next(int length) {
            if (fields.length < length + 4 * SLOT) {
                fields = new byte[length + 4 * SLOT];
            }
            for (int at = 0; at < length;) {
                long bits = random.nextLong();
                at = put(at, 0, WORDS, bits);
                at = put(at, WORDS, WORDS, bits >>> 16);
                at = put(at, 2 * WORDS, 1000, bits >>> 32);
                at = put(at, 2 * WORDS + 1000, 1000, bits >>> 48);
            }
            return Arrays.copyOf(fields, length);
        }

        /** Appends one of `count` pieces, chosen by the low 16 bits. Returns the new end. */
        private int put(int at, int first, int count, long bits) {
            int piece = first + (((int) bits & 0xffff) * count >>> 16);
            System.arraycopy(pieces, piece * SLOT, fields, at, SLOT);
            return at + lengths[piece];
        }
    }
}
