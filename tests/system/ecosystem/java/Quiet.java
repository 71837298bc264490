import static java.nio.charset.StandardCharsets.UTF_8;

import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;

/** The driver of jetcd, as tests/system/ecosystem/quiet/libraries.py describes. */
class Quiet {
    private static final Map<String, Client> CLIENTS = new HashMap<>();

    private static String call(String name, String verb, ByteSequence key, ByteSequence value) throws Exception {
        Client client = CLIENTS.get(name);
        switch (verb) {
            case "connect" -> {
                var builder = Client.builder().endpoints(key.toString().split(","));
                if (!value.toString().equals("-")) {
                    builder.user(ByteSequence.from("root", UTF_8)).password(value);
                }
                CLIENTS.put(name, builder.build());
            }
            case "put" -> client.getKVClient().put(key, value).get();
            case "get" -> {
                return client.getKVClient().get(key).get().getKvs().get(0).getValue().toString();
            }
            case "watch" -> client.getWatchClient().watch(
                key,
                WatchOption.builder().withRevision(1).build(),
                answer -> answer.getEvents().forEach(event -> System.out.println(event.getKeyValue().getValue())),
                error -> System.out.println("broken watch: " + error));
            case "lease" -> {
                long lease = client.getLeaseClient().grant(90).get().getID();
                client.getKVClient().put(key, value, PutOption.builder().withLeaseId(lease).build()).get();
                client.getLeaseClient().keepAlive(
                    lease,
                    Observers.<LeaseKeepAliveResponse>builder()
                        .onError(error -> System.out.println("broken lease: " + error))
                        .build());
            }
        }
        return "";
    }

    public static void main(String[] arguments) {
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] words = lines.nextLine().split(" ");
            ByteSequence key = ByteSequence.from(words[2], UTF_8);
            try {
                System.out.println("ok " + call(words[0], words[1], key, ByteSequence.from(words[3], UTF_8)));
            } catch (Exception error) {
                System.out.println("error " + error);
            }
        }
    }
}
