import java.io.BufferedOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.SplittableRandom;
import java.util.zip.CRC32C;

/**
 * `Aged START RECORDS STRIDE VALUE-BYTES FIRST-TIMESTAMP DIRECTORY...` writes the segments of an old log into each directory. Record n has
 * the offset START + n * STRIDE, the timestamp FIRST-TIMESTAMP + n, and a key and a batch of its own.
 */
public class Aged {
    private static final int HEADER = 61;
    private static final long SEGMENT_BYTES = 1L << 30;

    public static void main(String[] args) throws IOException {
        long start = Long.parseLong(args[0]), records = Long.parseLong(args[1]), stride = Long.parseLong(args[2]);
        var value = new byte[Integer.parseInt(args[3])];
        long firstTimestamp = Long.parseLong(args[4]);
        var random = new SplittableRandom(1);
        var batch = ByteBuffer.allocate(value.length + 200);
        var record = ByteBuffer.allocate(value.length + 100);
        for (int at = 5; at < args.length; at++) {
            OutputStream segment = OutputStream.nullOutputStream();
            long base = 0, bytes = 0;
            for (long n = 0; n < records; n++) {
                long offset = start + n * stride;
                // The index of a segment has 31 bits for an offset.
                if (n == 0 || bytes >= SEGMENT_BYTES || offset - base >= Integer.MAX_VALUE) {
                    segment.close();
                    var file = Path.of(args[at], String.format("%020d.log", offset));
                    segment = new BufferedOutputStream(Files.newOutputStream(file), 1 << 16);
                    base = offset;
                    bytes = 0;
                }
                random.nextBytes(value);
                // Attributes, the deltas of timestamp and offset, key, value, no headers.
                record.clear().put(new byte[3]);
                putBytes(record, ByteBuffer.wrap(("key-" + n).getBytes()));
                putBytes(record, ByteBuffer.wrap(value));
                record.put((byte) 0).flip();
                putBytes(batch.clear().position(HEADER), record);
                int size = batch.position();
                batch.rewind().putLong(offset).putInt(size - 12).putInt(0).put((byte) 2).putInt(0).putShort((short) 0).putInt(0)
                    .putLong(firstTimestamp + n).putLong(firstTimestamp + n).putLong(-1).putShort((short) -1).putInt(-1).putInt(1);
                var checksum = new CRC32C();
                checksum.update(batch.array(), 21, size - 21);
                batch.putInt(17, (int) checksum.getValue());
                segment.write(batch.array(), 0, size);
                bytes += size;
            }
            segment.close();
        }
    }

    /** The length as a varint, and the bytes. */
    private static void putBytes(ByteBuffer out, ByteBuffer bytes) {
        int rest = bytes.remaining() << 1;
        for (; rest >= 0x80; rest >>= 7) {
            out.put((byte) (rest | 0x80));
        }
        out.put((byte) rest).put(bytes);
    }
}
