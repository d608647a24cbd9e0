import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KV;
import io.etcd.jetcd.Watch;
import io.etcd.jetcd.lease.LeaseKeepAliveResponse;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** Clients on jetcd, which resumes watches and renewals by itself. application.py describes the commands. */
final class WithJetcd {
    private static final long TTL = Long.parseLong(System.getenv("TTL"));
    private static final long TIMEOUT = Long.parseLong(System.getenv("TIMEOUT"));
    private static final Executor AFTER_PAUSE = CompletableFuture.delayedExecutor(200, TimeUnit.MILLISECONDS);

    private final String name;
    private final Client client;
    private volatile long revision;

    public static void main(String[] arguments) {
        Map<String, WithJetcd> clients = new HashMap<>();
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); ) {
            String[] words = input.nextLine().split(" ");
            if (words[0].equals("open")) {
                clients.put(words[1], new WithJetcd(words[1], words[2]));
            } else {
                clients.get(words[1]).call(words[0], words[2]);
            }
        }
        System.exit(0);
    }

    private WithJetcd(String name, String endpoints) {
        this.name = name;
        client = Client.builder().target("ip:///" + endpoints).build();
        long lease = client.getLeaseClient().grant(TTL).join().getID();
        PutOption leased = PutOption.builder().withLeaseId(lease).build();
        revision = client.getKVClient().put(bytes("lease/" + name), bytes(""), leased).join().getHeader().getRevision();
        watch();
        CompletableFuture<LeaseKeepAliveResponse> renewed = new CompletableFuture<>();
        renewed.thenRun(() -> say("opened", ""));
        client.getLeaseClient().keepAlive(lease, Observers.<LeaseKeepAliveResponse>builder()
            .onNext(renewed::complete)
            .onError(error -> say("ended", "renewal: " + error))
            .onCompleted(() -> say("error", "the library has given up the lease"))
            .build());
    }

    private void watch() {
        WatchOption from = WatchOption.builder().withRevision(revision).build();
        client.getWatchClient().watch(bytes("/ticks/now"), from, Watch.listener(
            response -> response.getEvents().forEach(event -> {
                say("event", event.getKeyValue().getValue().toString(StandardCharsets.UTF_8));
                revision = event.getKeyValue().getModRevision() + 1;
            }),
            error -> say("ended", "watch: " + error),
            () -> AFTER_PAUSE.execute(this::watch)));
    }

    private void call(String verb, String id) {
        KV kv = client.getKVClient();
        CompletableFuture<?> call = verb.equals("put") ? kv.put(bytes(name), bytes(id)) : kv.get(bytes(name));
        call.orTimeout(TIMEOUT, TimeUnit.SECONDS).whenComplete((response, error) -> {
            if (error == null) {
                say("ok", id);
            } else {
                say("error", verb + ": " + error);
            }
        });
    }

    private void say(String kind, String text) {
        System.out.println(kind + " " + name + " " + text);
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }
}
