import java.io.BufferedReader;
import java.io.InputStreamReader;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.connect.mirror.MirrorMaker;

/**
 * Runs MirrorMaker 2 in dedicated mode many times in one JVM, so that its code is compiled as in a process that has run for long. Each line
 * of standard input is `start PROPERTIES-FILE`, with a tab between the words, or `stop`. The response is an empty line.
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
}
