import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import org.apache.kafka.clients.producer.ProducerRecord;

/** The file in which the applications note each record before they send it, and again when they know its outcome. */
class Ledger {
    /** The applications start for the first time. */
    final boolean isNew;
    private final PrintStream file;

    Ledger(String path) throws IOException {
        isNew = new File(path).length() == 0;
        file = new PrintStream(new FileOutputStream(path, true), true);
    }

    void started() {
        file.println("started");
    }

    void sent(ProducerRecord<String, String> record) {
        file.println("sent\t" + Lines.of(record));
    }

    /** A transactional record counts as acknowledged when its commit has returned. */
    void acknowledged(ProducerRecord<String, String> record, long offset) {
        file.println("acknowledged\t" + System.currentTimeMillis() + "\t" + offset + "\t" + Lines.of(record));
    }

    void audited(String order) {
        file.println("audited\t" + order);
    }

    void aborted(ProducerRecord<String, String> record) {
        file.println("aborted\t" + Lines.of(record));
    }
}
