import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.Election;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Lease;
import io.etcd.jetcd.Lock;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.election.LeaderResponse;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.DeleteOption;
import io.etcd.jetcd.options.GetOption;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.CloseableClient;
import io.etcd.jetcd.support.Observers;
import io.etcd.jetcd.watch.WatchEvent;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Uses the members in ETCD_ENDPOINTS through jetcd, as its users do. */
@Timeout(60)
class ClientTest {
    private static final String[] URLS = Stream.of(System.getenv("ETCD_ENDPOINTS").split(","))
        .map(address -> "http://" + address)
        .toArray(String[]::new);
    private static final Client CLIENT = Client.builder().endpoints(URLS).build();
    private static final KV STORE = CLIENT.getKVClient();

    @AfterAll
    static void close() {
        CLIENT.close();
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, UTF_8);
    }

    /** Stops and starts members, as tests/system/ecosystem/control.py describes. */
    private static void control(String request) throws Exception {
        URI url = URI.create(System.getenv("ETCD_CONTROL") + request);
        HttpRequest get = HttpRequest.newBuilder(url).build();
        assertEquals(200, HttpClient.newHttpClient().send(get, BodyHandlers.discarding()).statusCode());
    }

    @Test
    void putGetAndDelete() throws Exception {
        STORE.put(bytes("kv/colour"), bytes("green")).get();
        GetOption all = GetOption.builder().isPrefix(true).build();
        assertEquals(bytes("green"), STORE.get(bytes("kv/"), all).get().getKvs().get(0).getValue());
        assertEquals(1, STORE.delete(bytes("kv/colour")).get().getDeleted());
        assertEquals(0, STORE.get(bytes("kv/colour")).get().getCount());
    }

    @Test
    void aTransactionCreatesAKeyOnce() throws Exception {
        assertTrue(create("txn/owner"));
        assertFalse(create("txn/owner"));
    }

    private static boolean create(String key) throws Exception {
        return STORE.txn()
            .If(new Cmp(bytes(key), Cmp.Op.EQUAL, CmpTarget.createRevision(0)))
            .Then(Op.put(bytes(key), bytes("me"), PutOption.DEFAULT))
            .commit()
            .get()
            .isSucceeded();
    }

    @Test
    void aLeaseLivesWhileItIsKeptAlive() throws Exception {
        Lease leases = CLIENT.getLeaseClient();
        long lease = leases.grant(2).get().getID();
        ByteSequence key = bytes("lease/session");
        STORE.put(key, bytes("open"), PutOption.builder().withLeaseId(lease).build()).get();
        BlockingQueue<WatchEvent> deleted = new LinkedBlockingQueue<>();
        BlockingQueue<LeaseKeepAliveResponse> answers = new LinkedBlockingQueue<>();
        WatchOption deletes = WatchOption.builder().withNoPut(true).build();
        try (Watch.Watcher watcher =
                CLIENT.getWatchClient().watch(key, deletes, answer -> deleted.addAll(answer.getEvents()))) {
            try (CloseableClient keeper = leases.keepAlive(lease, Observers.observer(answers::add))) {
                long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(4);
                while (System.nanoTime() < end) {
                    assertNotNull(answers.poll(10, TimeUnit.SECONDS));
                }
                assertTrue(deleted.isEmpty());
            }
            assertEquals(WatchEvent.EventType.DELETE, deleted.take().getEventType());
        }
    }

    @Test
    void aWatchGoesOnWhileMembersStop() throws Exception {
        BlockingQueue<String> seen = new LinkedBlockingQueue<>();
        WatchOption all = WatchOption.builder().isPrefix(true).build();
        Watch.Listener listener = Watch.listener(answer ->
            answer.getEvents().forEach(event -> seen.add(event.getKeyValue().getKey().toString(UTF_8))));
        try (Watch.Watcher watcher = CLIENT.getWatchClient().watch(bytes("watch/"), all, listener)) {
            for (int place = 0; place < URLS.length; place++) {
                control("/stop/" + place);
                String key = "watch/" + place;
                putUntilDone(key);
                while (!seen.take().equals(key)) {}
            }
            control("/start");
        }
    }

    /** Repeats a write whose connection was lost, until the test's timeout: the client does not. */
    private static void putUntilDone(String key) throws InterruptedException {
        while (true) {
            try {
                STORE.put(bytes(key), bytes("seen")).get();
                return;
            } catch (ExecutionException error) {
                System.out.println("again: " + error.getMessage());
            }
        }
    }

    @Test
    void aLockWaitsForItsHolder() throws Exception {
        Lock locks = CLIENT.getLockClient();
        ByteSequence name = bytes("lock");
        ByteSequence held = locks.lock(name, lease()).get().getKey();
        CompletableFuture<ByteSequence> next = locks.lock(name, lease()).thenApply(answer -> answer.getKey());
        GetOption all = GetOption.builder().isPrefix(true).build();
        while (STORE.get(bytes("lock/"), all).get().getCount() < 2) {}
        assertFalse(next.isDone());
        locks.unlock(held).get();
        locks.unlock(next.get()).get();
    }

    private static long lease() throws Exception {
        return CLIENT.getLeaseClient().grant(60).get().getID();
    }

    @Test
    void anElectionGoesToTheNextCandidate() throws Exception {
        Election elections = CLIENT.getElectionClient();
        ByteSequence name = bytes("election");
        var first = elections.campaign(name, lease(), bytes("first")).get();
        BlockingQueue<LeaderResponse> leaders = new LinkedBlockingQueue<>();
        elections.observe(name, new Election.Listener() {
            @Override
            public void onNext(LeaderResponse response) {
                leaders.add(response);
            }

            @Override
            public void onError(Throwable error) {}

            @Override
            public void onCompleted() {}
        });
        assertEquals(bytes("first"), leaders.take().getKv().getValue());
        var second = elections.campaign(name, lease(), bytes("second"));
        elections.resign(first.getLeader()).get();
        second.get();
        assertEquals(bytes("second"), leaders.take().getKv().getValue());
    }

    @Test
    void manyKeysAreReadAtOneRevision() throws Exception {
        for (int first = 0; first < 3000; first += 100) {
            Op[] puts = IntStream.range(first, first + 100)
                .mapToObj(key -> Op.put(bytes("many/%05d".formatted(key)), bytes("x"), PutOption.DEFAULT))
                .toArray(Op[]::new);
            STORE.txn().Then(puts).commit().get();
        }
        ByteSequence prefix = bytes("many/");
        GetOption.Builder all = GetOption.builder().isPrefix(true);
        long revision = STORE.get(prefix, all.withLimit(1).build()).get().getHeader().getRevision();
        STORE.delete(prefix, DeleteOption.builder().isPrefix(true).build()).get();
        assertEquals(3000, STORE.get(prefix, all.withLimit(0).withRevision(revision).build()).get().getKvs().size());
    }
}
