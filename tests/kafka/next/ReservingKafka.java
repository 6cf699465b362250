import java.lang.reflect.Field;
import java.util.HashSet;
import java.util.Set;
import org.apache.kafka.common.internals.Topic;
import sun.misc.Unsafe;

/** Runs a broker that counts __mirror_state among its internal topics, as Kafka 4.5 does. */
public final class ReservingKafka {
    public static void main(String[] arguments) throws Exception {
        Field internalTopics = Topic.class.getDeclaredField("INTERNAL_TOPICS");
        internalTopics.setAccessible(true);
        Set<Object> names = new HashSet<>((Set<?>) internalTopics.get(null));
        names.add("__mirror_state");

        // Reflection cannot change a field that is static and final.
        Field instance = Unsafe.class.getDeclaredField("theUnsafe");
        instance.setAccessible(true);
        Unsafe unsafe = (Unsafe) instance.get(null);
        unsafe.putObject(unsafe.staticFieldBase(internalTopics), unsafe.staticFieldOffset(internalTopics), names);

        kafka.Kafka.main(arguments);
    }
}
