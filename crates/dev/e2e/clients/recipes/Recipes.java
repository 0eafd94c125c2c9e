import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryForever;
import org.apache.zookeeper.CreateMode;

/** Curator's lock, leader latch and cache, in rounds. See README.md. */
public final class Recipes {
    private static final AtomicInteger HOLDERS = new AtomicInteger();
    private static final AtomicInteger INCREMENTS = new AtomicInteger();

    private Recipes() {}

    public static void main(String[] args) {
        try {
            run(args[0], Path.of(args[1]));
            System.exit(0);
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }

    private static void run(String connect, Path stop) throws Exception {
        List<CuratorFramework> clients = new ArrayList<>();
        List<Long> sessions = new ArrayList<>();
        List<LeaderLatch> latches = new ArrayList<>();
        List<Callable<Void>> increments = new ArrayList<>();
        for (int i = 0; i < 3; i++) {
            CuratorFramework client = CuratorFrameworkFactory.newClient(connect, 40_000, 40_000, new RetryForever(100));
            client.start();
            client.create().creatingParentsIfNeeded().withMode(CreateMode.EPHEMERAL).forPath("/curator/alive" + i);
            clients.add(client);
            sessions.add(client.getZookeeperClient().getZooKeeper().getSessionId());
            latches.add(latch(client));
            increments.add(() -> increment(client));
        }
        clients.get(0).create().forPath("/curator/counter", "0".getBytes());
        CuratorCache cache = CuratorCache.build(clients.get(1), "/curator/counter");
        cache.start();
        ExecutorService threads = Executors.newFixedThreadPool(clients.size());
        while (!Files.exists(stop)) {
            for (Future<Void> increment : threads.invokeAll(increments)) {
                increment.get();
            }
            String count = Integer.toString(INCREMENTS.get());
            while (!cache.get("/curator/counter").map(data -> new String(data.getData())).orElse("").equals(count)) {
                Thread.sleep(5);
            }
            List<LeaderLatch> leaders;
            while ((leaders = latches.stream().filter(LeaderLatch::hasLeadership).toList()).isEmpty()) {
                Thread.sleep(5);
            }
            check(leaders.size() == 1, "two latches lead");
            int leader = latches.indexOf(leaders.get(0));
            latches.get(leader).close();
            latches.set(leader, latch(clients.get(leader)));
            for (int i = 0; i < clients.size(); i++) {
                long owner = clients.get(i).checkExists().forPath("/curator/alive" + i).getEphemeralOwner();
                long session = clients.get(i).getZookeeperClient().getZooKeeper().getSessionId();
                check(owner == sessions.get(i) && session == owner, "a session was lost");
            }
            System.out.println("round");
        }
    }

    private static LeaderLatch latch(CuratorFramework client) throws Exception {
        LeaderLatch latch = new LeaderLatch(client, "/curator/latch");
        latch.start();
        return latch;
    }

    /** Increments the counter without a version check, so that only the lock protects it. */
    private static Void increment(CuratorFramework client) throws Exception {
        InterProcessMutex lock = new InterProcessMutex(client, "/curator/lock");
        lock.acquire();
        check(HOLDERS.incrementAndGet() == 1, "two clients hold the lock");
        int count = Integer.parseInt(new String(client.getData().forPath("/curator/counter")));
        check(count == INCREMENTS.getAndIncrement(), "the counter is stale, or an increment was lost");
        client.setData().forPath("/curator/counter", Integer.toString(count + 1).getBytes());
        HOLDERS.decrementAndGet();
        lock.release();
        return null;
    }

    private static void check(boolean holds, String problem) {
        if (!holds) {
            throw new IllegalStateException(problem);
        }
    }
}
