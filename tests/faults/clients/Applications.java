import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;

/** The workload, from a start on one cluster to the next stop. Each application has a thread, and restarts after an error. */
class Applications {
    private static final int PARTITIONS = 3;
    private static final int ACCOUNTS = 1000;
    private static final Duration PAUSE = Duration.ofMillis(200);
    /** Makes each record unique, even a tombstone. */
    private static final AtomicLong NEXT_ID = new AtomicLong();

    private interface Application {
        void run(KafkaProducer<String, String> producer, Random random) throws Exception;
    }

    private final Connection cluster;
    private final String prefix;
    private final Ledger ledger;
    private final Random seeds;
    private final List<Thread> producers;
    private final List<Thread> groups;

    private volatile boolean producing = true;
    private volatile boolean consuming = true;
    private volatile boolean inputIsComplete = false;
    private volatile boolean crashed = false;

    Applications(Connection cluster, String prefix, Ledger ledger, long seed) throws Exception {
        this.cluster = cluster;
        this.prefix = prefix;
        this.ledger = ledger;
        this.seeds = new Random(seed);

        if (ledger.isNew) {
            startAuditAtFirstOrder();
        }
        ledger.started();
        producers = List.of(
            start(this::writeOrders, Map.of()),
            start(this::writeOrders, Map.of("compression.type", "lz4")),
            start(this::writePayments, Map.of("transactional.id", prefix + "payments", "transaction.timeout.ms", "20000")),
            start(this::updateAccounts, Map.of()));
        groups = List.of(start(this::writeInvoices, Map.of()), start(this::auditOrders, Map.of()));
    }

    /** The groups commit their offsets and stop, so a backlog builds up. */
    void stopGroup() throws InterruptedException {
        consuming = false;
        joinAll(groups);
    }

    /** Stops the producers. If the groups still run, they first process all orders. */
    void stop() throws InterruptedException {
        producing = false;
        joinAll(producers);

        inputIsComplete = true;
        joinAll(groups);
    }

    /** Ends all applications without waiting for any response. */
    void crash() throws InterruptedException {
        crashed = true;
        consuming = false;
        producers.forEach(Thread::interrupt);
        groups.forEach(Thread::interrupt);
        stop();
    }

    private static void joinAll(List<Thread> threads) throws InterruptedException {
        for (var thread : threads) {
            thread.join();
        }
    }

    private Thread start(Application application, Map<String, String> producerSettings) {
        var random = new Random(seeds.nextLong());
        var thread = new Thread(() -> {
            while (!crashed) {
                try {
                    runOnce(application, cluster.producer(producerSettings), random);
                    return;
                } catch (Exception error) {
                    error.printStackTrace();
                }
            }
        });
        thread.start();
        return thread;
    }

    private static void runOnce(Application application, KafkaProducer<String, String> producer, Random random) throws Exception {
        try {
            application.run(producer, random);
            producer.flush();
        } finally {
            // Kafka's clients do not close in an interrupted thread.
            Thread.interrupted();
            producer.close(Duration.ZERO);
        }
    }

    private void writeOrders(KafkaProducer<String, String> producer, Random random) throws InterruptedException {
        while (producing) {
            for (int count = 0; count < 5; count++) {
                send(producer, newRecord("orders", "order-" + NEXT_ID.incrementAndGet(), text(random)));
            }
            Thread.sleep(PAUSE.toMillis());
        }
    }

    private void updateAccounts(KafkaProducer<String, String> producer, Random random) throws InterruptedException {
        while (producing) {
            for (int count = 0; count < 10; count++) {
                var isTombstone = random.nextInt(10) == 0;
                send(producer, newRecord("accounts", "account-" + random.nextInt(ACCOUNTS), isTombstone ? null : text(random)));
            }
            Thread.sleep(PAUSE.toMillis());
        }
    }

    private void writePayments(KafkaProducer<String, String> producer, Random random) throws Exception {
        producer.initTransactions();
        while (producing) {
            producer.beginTransaction();
            var sent = new LinkedHashMap<ProducerRecord<String, String>, Future<RecordMetadata>>();
            for (int count = 0; count < 6; count++) {
                var record = newRecord("payments", "payment-" + NEXT_ID.incrementAndGet(), text(random));
                ledger.sent(record);
                sent.put(record, producer.send(record));
            }

            // The pause is inside the transaction, so that a fault usually meets an open one.
            producer.flush();
            Thread.sleep(PAUSE.toMillis());

            if (random.nextInt(5) == 0) {
                sent.keySet().forEach(ledger::aborted);
                producer.abortTransaction();
            } else {
                producer.commitTransaction();
                for (var entry : sent.entrySet()) {
                    ledger.acknowledged(entry.getKey(), entry.getValue().get().offset());
                }
            }
        }
    }

    /** Writes an invoice with the key of each order, and commits the order's offset when the invoice is acknowledged. */
    @SuppressWarnings("deprecation") // The successor of close(Duration) needs Kafka 4.1.
    private void writeInvoices(KafkaProducer<String, String> producer, Random random) throws Exception {
        var consumer = cluster.consumer(Map.of("group.id", prefix + "billing", "session.timeout.ms", "15000"));
        try {
            consumer.subscribe(List.of(prefix + "orders"));
            while (consuming && !(inputIsComplete && isAtEnd(consumer))) {
                var invoices = new ArrayList<Future<RecordMetadata>>();
                for (var order : consumer.poll(PAUSE)) {
                    invoices.add(send(producer, newRecord("invoices", order.key(), text(random))));
                }

                for (var invoice : invoices) {
                    invoice.get();
                }
                consumer.commitSync();
                Thread.sleep(PAUSE.toMillis());
            }
        } finally {
            Thread.interrupted();
            consumer.close(crashed ? Duration.ZERO : Duration.ofSeconds(30));
        }
    }

    /** Without these offsets, the group would skip the orders that arrive before it has joined. */
    private void startAuditAtFirstOrder() throws Exception {
        try (var consumer = cluster.consumer(Map.of("group.id", prefix + "audit"))) {
            for (int partition = 0; partition < PARTITIONS; partition++) {
                consumer.commitSync(Map.of(new TopicPartition(prefix + "orders", partition), new OffsetAndMetadata(0)));
            }
        }
    }

    /** Notes each order in the ledger. With Kafka's default of auto.offset.reset, a missing offset makes this group skip orders. */
    @SuppressWarnings("deprecation") // The successor of close(Duration) needs Kafka 4.1.
    private void auditOrders(KafkaProducer<String, String> producer, Random random) throws Exception {
        var consumer = cluster.consumer(Map.of("group.id", prefix + "audit", "auto.offset.reset", "latest"));
        try {
            consumer.subscribe(List.of(prefix + "orders"));
            while (consuming && !(inputIsComplete && isAtEnd(consumer))) {
                consumer.poll(PAUSE).forEach(order -> ledger.audited(order.key()));
                consumer.commitSync();
                Thread.sleep(PAUSE.toMillis());
            }
        } finally {
            Thread.interrupted();
            consumer.close(crashed ? Duration.ZERO : Duration.ofSeconds(30));
        }
    }

    private static boolean isAtEnd(KafkaConsumer<String, String> consumer) {
        var assigned = consumer.assignment();
        return assigned.size() == PARTITIONS && Reader.hasReached(consumer, consumer.endOffsets(assigned));
    }

    private Future<RecordMetadata> send(KafkaProducer<String, String> producer, ProducerRecord<String, String> record) {
        ledger.sent(record);
        return producer.send(record, (metadata, error) -> {
            if (error == null) {
                ledger.acknowledged(record, metadata.offset());
            }
        });
    }

    private ProducerRecord<String, String> newRecord(String topic, String key, String value) {
        var record = new ProducerRecord<>(prefix + topic, Math.floorMod(key.hashCode(), PARTITIONS), System.currentTimeMillis(), key, value);
        record.headers().add("id", Long.toString(NEXT_ID.incrementAndGet()).getBytes());
        return record;
    }

    private static String text(Random random) {
        return Long.toHexString(random.nextLong());
    }
}
