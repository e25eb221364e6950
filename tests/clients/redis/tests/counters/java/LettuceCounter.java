import io.lettuce.core.ClientOptions;
import io.lettuce.core.ClientOptions.DisconnectedBehavior;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisStringCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;

/** The counter of Lettuce. */
final class LettuceCounter {
  /** By default, Lettuce sends a command again if its connection breaks. A replay filter does not prevent that. */
  private static final DisconnectedBehavior REJECT = DisconnectedBehavior.REJECT_COMMANDS;

  private LettuceCounter() {}

  public static void main(String[] args) {
    List<RedisURI> nodes = Arrays.stream(args).skip(1).map(address -> RedisURI.create("redis://" + address)).toList();
    RedisStringCommands<String, String> client = switch (args[0]) {
      case "single" -> single(nodes.get(0));
      case "sentinel" -> sentinel(nodes);
      default -> cluster(nodes);
    };
    Counter.count(client::incr);
  }

  private static RedisStringCommands<String, String> sentinel(List<RedisURI> nodes) {
    RedisURI.Builder primary = RedisURI.builder().withSentinelMasterId("mymaster");
    nodes.forEach(primary::withSentinel);
    return single(primary.build());
  }

  private static RedisStringCommands<String, String> single(RedisURI address) {
    RedisClient client = RedisClient.create(address);
    client.setOptions(ClientOptions.builder().disconnectedBehavior(REJECT).build());
    return client.connect().sync();
  }

  private static RedisStringCommands<String, String> cluster(List<RedisURI> nodes) {
    var refresh = ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(1)).build();
    RedisClusterClient client = RedisClusterClient.create(nodes);
    client.setOptions(ClusterClientOptions.builder().topologyRefreshOptions(refresh).disconnectedBehavior(REJECT).build());
    return client.connect().sync();
  }
}
