import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.management.ManagementFactory;
import javax.management.InstanceNotFoundException;
import javax.management.JMException;
import javax.management.ObjectName;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.mirror.MirrorMaker;

/**
 * Runs MirrorMaker 2 in dedicated mode many times in one JVM, so that its code is compiled as in a process that has run for long. Each line
 * of standard input is a command with tabs between its words: `start PROPERTIES-FILE`, `metric MBEAN-PATTERN ATTRIBUTE` or `stop`. An empty
 * line ends each response.
 */
public class Peer {
    public static void main(String[] args) {
        var out = System.out;
        System.setOut(System.err);
        try (var commands = new BufferedReader(new InputStreamReader(System.in))) {
            MirrorMaker running = null;
            for (String line; (line = commands.readLine()) != null; out.println()) {
                var words = line.split("\t");
                if (words[0].equals("start")) {
                    running = new MirrorMaker(Utils.propsToStringMap(Utils.loadProps(words[1])));
                    running.start();
                } else if (words[0].equals("metric")) {
                    printMetric(new ObjectName(words[1]), words[2], out);
                } else {
                    running.stop();
                }
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        // The threads of MirrorMaker 2 would keep the process alive.
        Runtime.getRuntime().halt(1);
    }

    private static void printMetric(ObjectName pattern, String attribute, PrintStream out) throws JMException {
        var server = ManagementFactory.getPlatformMBeanServer();
        for (var name : server.queryNames(pattern, null)) {
            try {
                server.getAttributes(name, new String[] {attribute}).asList().forEach(found -> out.println(found.getValue()));
            } catch (InstanceNotFoundException removed) {
                // A rebalance has just stopped the task of this metric.
            }
        }
    }
}
