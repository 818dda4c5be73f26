import io.aeron.ExclusivePublication;
import io.aeron.archive.Archive;
import io.aeron.archive.ArchiveThreadingMode;
import io.aeron.archive.ArchivingMediaDriver;
import io.aeron.archive.client.AeronArchive;
import io.aeron.archive.status.RecordingPos;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import java.util.Arrays;
import java.util.concurrent.locks.LockSupport;
import org.agrona.concurrent.BusySpinIdleStrategy;
import org.agrona.concurrent.UnsafeBuffer;
import org.agrona.concurrent.status.CountersReader;

/**
 * Aeron Archive with a sync per write, and the loads of perf/clients on it, over shared memory.
 *
 * <p>Arguments: "serve SHARED_DIR DATA_DIR", "ping SHARED_DIR SECONDS" or "rate SHARED_DIR SECONDS RATE". A
 * record counts as acknowledged when the recording's position has passed it.
 */
public final class AeronLoad {
    private static final long SECOND_NS = 1_000_000_000L;
    /** Long enough for the compiler, which shares the load's CPU. */
    private static final long WARM_UP_NS = 3 * SECOND_NS;
    /** As in polling_loads.rs, which has the reason. */
    private static final long POLL_PAUSE_NS = 400_000;

    private final UnsafeBuffer value = new UnsafeBuffer(new byte[1024]);
    private final ExclusivePublication publication;
    private final CountersReader counters;
    private int counter = -1;

    private AeronLoad(AeronArchive archive) {
        publication = archive.addRecordedExclusivePublication("aeron:ipc?term-length=16m", 1001);
        counters = archive.context().aeron().countersReader();
        while (counter < 0) {
            counter = RecordingPos.findCounterIdBySession(counters, publication.sessionId(), archive.archiveId());
        }
    }

    /** One thread spins for both the driver and the archive, as one shard of ours does. */
    private static void serve(String shared, String data) throws InterruptedException {
        var driver = new MediaDriver.Context()
            .aeronDirectoryName(shared)
            .dirDeleteOnStart(true)
            .threadingMode(ThreadingMode.INVOKER);
        var archive = new Archive.Context()
            .archiveDirectoryName(data)
            .controlChannelEnabled(false)
            .archiveClientContext(new AeronArchive.Context().controlResponseChannel("aeron:ipc"))
            .replicationChannel("aeron:udp?endpoint=127.0.0.1:0")
            .recordingEventsEnabled(false)
            .threadingMode(ArchiveThreadingMode.SHARED)
            .idleStrategySupplier(BusySpinIdleStrategy::new)
            .fileSyncLevel(1)
            .catalogFileSyncLevel(1);
        try (var running = ArchivingMediaDriver.launch(driver, archive)) {
            System.out.println("ready");
            Thread.currentThread().join();
        }
    }

    private long[] ping(long timeNs) {
        long[] latencies = new long[10_000_000];
        int count = 0;
        for (long began = System.nanoTime(), sent = began; sent - began < WARM_UP_NS + timeNs; ) {
            long position;
            while ((position = publication.offer(value)) < 0) {
                Thread.onSpinWait();
            }
            while (counters.getCounterValue(counter) < position) {
                Thread.onSpinWait();
            }

            long now = System.nanoTime();
            if (sent - began >= WARM_UP_NS) {
                latencies[count++] = now - sent;
            }
            sent = now;
        }
        return Arrays.copyOf(latencies, count);
    }

    /** An open loop: a record's latency counts from when it was due. */
    private long[] atRate(long timeNs, long rate) {
        int total = (int) ((WARM_UP_NS + timeNs) * rate / SECOND_NS), sent = 0, stored = 0;
        long[] positions = new long[total], latencies = new long[total];
        for (long began = System.nanoTime(); stored < total; ) {
            long now = System.nanoTime() - began;
            while (sent < total && sent * SECOND_NS / rate <= now
                && (positions[sent] = publication.offer(value)) > 0) {
                sent++;
            }

            long recorded = counters.getCounterValue(counter);
            now = System.nanoTime() - began;
            for (; stored < sent && positions[stored] <= recorded; stored++) {
                latencies[stored] = now - stored * SECOND_NS / rate;
            }
            LockSupport.parkNanos(POLL_PAUSE_NS);
        }
        return Arrays.copyOfRange(latencies, (int) (WARM_UP_NS * rate / SECOND_NS), total);
    }

    public static void main(String[] words) throws InterruptedException {
        if (words[0].equals("serve")) {
            serve(words[1], words[2]);
        }

        var context = new AeronArchive.Context()
            .aeronDirectoryName(words[1])
            .controlRequestChannel("aeron:ipc?term-length=64k")
            .controlResponseChannel("aeron:ipc?term-length=64k");
        try (var archive = AeronArchive.connect(context)) {
            var load = new AeronLoad(archive);
            long timeNs = (long) (Double.parseDouble(words[2]) * SECOND_NS);
            long[] taken = words[0].equals("ping") ? load.ping(timeNs) : load.atRate(timeNs, Long.parseLong(words[3]));
            archive.stopRecording(load.publication);

            Arrays.sort(taken);
            System.out.println("{\"records\": " + taken.length
                + ", \"p50_us\": " + taken[taken.length / 2] / 1e3
                + ", \"p99_us\": " + taken[(int) (taken.length * 0.99)] / 1e3 + "}");
        }
    }
}
