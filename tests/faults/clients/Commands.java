import java.io.BufferedOutputStream;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Runs Kafka's own clients for the scripts. Each line of standard input is a command with tabs between its words, and an empty line ends
 * each response. The caller kills this process if a command takes too long. CLUSTER is a client properties file.
 *
 * <pre>
 * start CLUSTER PREFIX LEDGER SEED      starts the applications whose topics begin with PREFIX
 * stop-group | stop | crash PREFIX      ends some or all of them
 * read CLUSTER TOPIC...                 prints all records
 * count CLUSTER TOPIC                   prints the number of records
 * write CLUSTER FIELD...                appends a record without a note in the ledger
 * admin CLUSTER COMMAND TOPIC WORD...   sends a request of {@link Administrator}
 * kafka-acls.sh WORD...                 runs that tool
 * </pre>
 */
public class Commands {
    private final PrintStream out = new PrintStream(new BufferedOutputStream(System.out));
    private final Map<String, Applications> running = new HashMap<>();

    public static void main(String[] args) {
        var commands = new Commands();
        System.setOut(System.err);

        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line; (line = input.readLine()) != null; ) {
                commands.run(List.of(line.split("\t")));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        // The threads of the applications would keep the process alive.
        Runtime.getRuntime().halt(1);
    }

    private void run(List<String> words) throws Exception {
        switch (words.get(0)) {
            case "start" -> start(new Connection(words.get(1)), words.get(2), new Ledger(words.get(3)), Long.parseLong(words.get(4)));
            case "stop-group" -> running.get(words.get(1)).stopGroup();
            case "stop" -> running.get(words.get(1)).stop();
            case "crash" -> running.get(words.get(1)).crash();
            case "read" -> Reader.print(new Connection(words.get(1)), from(2, words), out);
            case "count" -> out.println(Reader.count(new Connection(words.get(1)), words.get(2)));
            case "write" -> write(new Connection(words.get(1)), from(2, words));
            case "admin" -> administer(new Connection(words.get(1)), words.get(2), words.get(3), from(4, words));
            case "kafka-acls.sh" -> runAclTool(from(1, words));
            default -> throw new IllegalArgumentException("unknown command " + words);
        }
        out.println();
        out.flush();
    }

    private void start(Connection cluster, String prefix, Ledger ledger, long seed) throws Exception {
        running.put(prefix, new Applications(cluster, prefix, ledger, seed));
    }

    private static void write(Connection cluster, List<String> fields) throws Exception {
        try (var producer = cluster.producer(Map.of())) {
            producer.send(Lines.parse(fields)).get();
        }
    }

    private void administer(Connection cluster, String command, String topic, List<String> arguments) throws Exception {
        try (var admin = cluster.admin()) {
            new Administrator(admin, out).run(command, topic, arguments);
        }
    }

    /** The class has this name from Kafka 4.0 on. The other commands also compile with an older Kafka. */
    private static void runAclTool(List<String> arguments) throws ReflectiveOperationException {
        var main = Class.forName("org.apache.kafka.tools.AclCommand").getMethod("main", String[].class);
        main.invoke(null, (Object) arguments.toArray(String[]::new));
    }

    private static List<String> from(int first, List<String> words) {
        return words.subList(first, words.size());
    }
}
