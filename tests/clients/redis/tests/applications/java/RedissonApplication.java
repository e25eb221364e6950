package applications;

import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.BatchOptions;
import org.redisson.api.DeletedObjectListener;
import org.redisson.api.ExpiredObjectListener;
import org.redisson.api.RBatch;
import org.redisson.api.RBucket;
import org.redisson.api.RLock;
import org.redisson.api.RMap;
import org.redisson.api.RQueue;
import org.redisson.api.RedissonClient;
import org.redisson.api.listener.ListAddListener;
import org.redisson.api.listener.ListRemoveListener;
import org.redisson.api.listener.MapPutListener;
import org.redisson.api.listener.MapRemoveListener;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.config.Config;

/** Redisson with its default pool, whose 24 connections take turns. Each step can be repeated. */
final class RedissonApplication {
  private static final int THREADS = 4;
  /** Each step uses each connection of the pool. */
  private static final int ROUNDS = 24;

  private final RedissonClient client;
  private final Collection<String> heard = new ConcurrentLinkedQueue<>();

  private RedissonApplication(String address) {
    int patience = Math.toIntExact(Steps.PATIENCE.toMillis());
    Config config = new Config().setLockWatchdogTimeout(10L * patience);
    config.useSingleServer().setAddress("redis://" + address).setRetryAttempts(30)
        .setTimeout(patience).setConnectTimeout(patience).setSubscriptionTimeout(patience);
    client = Redisson.create(config);
  }

  public static void main(String[] args) {
    RedissonApplication application = new RedissonApplication(args[0]);
    Steps.serve(Map.of(
        "locks", application::locks,
        "maps", application::maps,
        "batches", application::batches,
        "listen", application::listen,
        "events", application::events,
        "lock", application::lock,
        "unlock", application::unlock));
  }

  /** What the lock guards is read and written in two steps: with two owners, a sum would be lost. */
  private void locks() throws Exception {
    RLock lock = client.getLock("lock");
    RBucket<Integer> sum = client.getBucket("sum");
    sum.set(0);
    Callable<Void> add = () -> {
      for (int round = 0; round < ROUNDS / THREADS; round++) {
        Steps.expect(true, lock.tryLock(Steps.PATIENCE.toSeconds(), TimeUnit.SECONDS));
        sum.set(sum.get() + 1);
        lock.unlock();
      }
      return null;
    };
    ExecutorService threads = Executors.newFixedThreadPool(THREADS);
    for (Future<Void> outcome : threads.invokeAll(Collections.nCopies(THREADS, add))) {
      outcome.get();
    }
    threads.shutdown();
    Steps.expect(ROUNDS, sum.get());
  }

  /** Each of these changes is another script. */
  private void maps() {
    RMap<Integer, String> map = client.getMap("map");
    for (int key = 0; key < ROUNDS; key++) {
      Steps.expect(true, map.putIfAbsent(key, "first") == null);
      Steps.expect("first", map.put(key, "second"));
      Steps.expect(true, map.replace(key, "second", "third"));
      Steps.expect("third", map.replace(key, "last"));
      Steps.expect("last", map.remove(key));
    }
    Steps.expect(0, map.size());
  }

  /** These batches use CLIENT REPLY. A reply too many would be taken for that of a later read. */
  private void batches() {
    RMap<Integer, String> users = client.getMap("users");
    users.delete();
    for (int id = 0; id < ROUNDS; id++) {
      var mode = id % 2 == 0 ? BatchOptions.ExecutionMode.IN_MEMORY : BatchOptions.ExecutionMode.IN_MEMORY_ATOMIC;
      RBatch batch = client.createBatch(BatchOptions.defaults().executionMode(mode).skipResult());
      batch.getMap("users").fastPutAsync(id, "nobody");
      batch.getMap("users").putAsync(id, "user " + id);
      batch.execute();
    }
    for (int id = 0; id < ROUNDS; id++) {
      Steps.expect("user " + id, users.get(id));
    }
  }

  private void listen() {
    client.getRedisNodes(RedisNodes.SINGLE).getInstance().setConfig("notify-keyspace-events", "Eghlx");
    RMap<String, Integer> prices = client.getMap("prices");
    prices.addListener((MapPutListener) name -> heard.add("put " + name));
    prices.addListener((MapRemoveListener) name -> heard.add("remove " + name));
    prices.addListener((ExpiredObjectListener) name -> heard.add("expired " + name));
    RQueue<String> orders = client.getQueue("orders");
    orders.addListener((ListAddListener) name -> heard.add("add " + name));
    orders.addListener((ListRemoveListener) name -> heard.add("remove " + name));
    orders.addListener((DeletedObjectListener) name -> heard.add("deleted " + name));
  }

  private void events() throws InterruptedException {
    RMap<String, Integer> prices = client.getMap("prices");
    prices.fastPut("tea", 3);
    prices.put("milk", 2);
    prices.remove("tea");
    prices.expire(Duration.ofMillis(100));
    Steps.awaitEvents(List.of("put prices", "put prices", "remove prices", "expired prices"), heard);

    RQueue<String> orders = client.getQueue("orders");
    orders.add("tea");
    orders.add("milk");
    orders.remove("milk");
    // Taking the last item deletes the key.
    Steps.expect("tea", orders.poll());
    Steps.awaitEvents(List.of("add orders", "add orders", "remove orders", "deleted orders"), heard);
  }

  private void lock() {
    Steps.expect(true, client.getLock("held").tryLock());
  }

  /** Throws if this thread has lost the lock. */
  private void unlock() {
    client.getLock("held").unlock();
  }
}
