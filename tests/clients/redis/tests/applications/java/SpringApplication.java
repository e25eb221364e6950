package applications;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.context.ApplicationEvent;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.annotation.Id;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.connection.RedisStandaloneConfiguration;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.RedisHash;
import org.springframework.data.redis.core.RedisKeyExpiredEvent;
import org.springframework.data.redis.core.RedisKeyValueAdapter.EnableKeyspaceEvents;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.TimeToLive;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.data.redis.repository.configuration.EnableRedisRepositories;
import org.springframework.data.repository.ListCrudRepository;
import org.springframework.session.FindByIndexNameSessionRepository;
import org.springframework.session.Session;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.config.annotation.web.http.EnableRedisIndexedHttpSession;
import org.springframework.session.events.AbstractSessionEvent;

/** Spring Session's indexed repository, and a repository of Spring Data, in database 1. Both rely on notifications. */
final class SpringApplication {
  private static final int COUNT = 10;
  private static final String USER = FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME;

  @RedisHash("offers")
  record Offer(@Id String id, @TimeToLive long seconds) {}

  interface Offers extends ListCrudRepository<Offer, String> {}

  @Configuration(proxyBeanMethods = false)
  @EnableRedisIndexedHttpSession
  @EnableRedisRepositories(
      considerNestedRepositories = true,
      enableKeyspaceEvents = EnableKeyspaceEvents.ON_STARTUP,
      messageListenerContainerRef = "offerListeners")
  static class Beans {
    @Bean
    StringRedisTemplate redisTemplate(RedisConnectionFactory connections) {
      return new StringRedisTemplate(connections);
    }

    @Bean
    RedisMessageListenerContainer offerListeners(RedisConnectionFactory connections) {
      RedisMessageListenerContainer container = new RedisMessageListenerContainer();
      container.setConnectionFactory(connections);
      return container;
    }

    /** By default, the application does not start if a subscription takes 2 s. */
    @Bean
    static BeanPostProcessor patience() {
      return new BeanPostProcessor() {
        @Override
        public Object postProcessBeforeInitialization(Object bean, String name) {
          if (bean instanceof RedisMessageListenerContainer container) {
            container.setMaxSubscriptionRegistrationWaitingTime(Steps.PATIENCE.toMillis());
          }
          return bean;
        }
      };
    }
  }

  private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
  private final Collection<String> sessionEvents = new ConcurrentLinkedQueue<>();
  private final Collection<String> expiredOffers = new ConcurrentLinkedQueue<>();

  private SpringApplication(String address) {
    String[] hostAndPort = address.split(":");
    var server = new RedisStandaloneConfiguration(hostAndPort[0], Integer.parseInt(hostAndPort[1]));
    server.setDatabase(1);
    LettuceConnectionFactory connections = new LettuceConnectionFactory(server);
    // Each operation opens a connection, and so can reach another server.
    connections.setShareNativeConnection(false);
    context.registerBean("redisConnectionFactory", LettuceConnectionFactory.class, () -> connections);
    context.register(Beans.class);
    context.addApplicationListener(this::hear);
    context.refresh();
  }

  public static void main(String[] args) {
    SpringApplication application = new SpringApplication(args[0]);
    FindByIndexNameSessionRepository<?> sessions = application.context.getBean(RedisIndexedSessionRepository.class);
    Steps.serve(Map.of(
        "logouts", () -> application.logouts(sessions),
        "timeouts", () -> application.timeouts(sessions),
        "offers", application::offers));
  }

  private void hear(ApplicationEvent event) {
    if (event instanceof AbstractSessionEvent about) {
      sessionEvents.add(event.getClass().getSimpleName() + " " + about.getSessionId());
    } else if (event instanceof RedisKeyExpiredEvent<?> expired && "offers".equals(expired.getKeyspace())) {
      expiredOffers.add(new String(expired.getId()));
    }
  }

  private void logouts(FindByIndexNameSessionRepository<?> sessions) throws InterruptedException {
    List<String> ids = logIn(sessions, "ada");
    ids.forEach(sessions::deleteById);
    awaitSessionEvents("SessionDeletedEvent", ids);
    Steps.expect(Set.of(), index("ada"));
  }

  private <S extends Session> void timeouts(FindByIndexNameSessionRepository<S> sessions) throws InterruptedException {
    List<String> ids = logIn(sessions, "bob");
    for (String id : ids) {
      S session = sessions.findById(id);
      session.setMaxInactiveInterval(Duration.ofSeconds(1));
      sessions.save(session);
    }
    awaitSessionEvents("SessionExpiredEvent", ids);
    Steps.expect(Set.of(), index("bob"));
  }

  private <S extends Session> List<String> logIn(FindByIndexNameSessionRepository<S> sessions, String user)
      throws InterruptedException {
    List<String> ids = new ArrayList<>();
    for (int count = 0; count < COUNT; count++) {
      S session = sessions.createSession();
      session.setAttribute(USER, user);
      sessions.save(session);
      ids.add(session.getId());
    }
    awaitSessionEvents("SessionCreatedEvent", ids);
    Steps.expect(Set.copyOf(ids), sessions.findByPrincipalName(user).keySet());
    Steps.expect(COUNT, index(user).size());
    return ids;
  }

  private void awaitSessionEvents(String kind, List<String> ids) throws InterruptedException {
    Steps.awaitEvents(ids.stream().map(id -> kind + " " + id).toList(), sessionEvents);
  }

  /** What is stored. The repository would hide the sessions that have expired. */
  private Set<String> index(String user) {
    return context.getBean(StringRedisTemplate.class).opsForSet().members("spring:session:index:" + USER + ":" + user);
  }

  /** Without its event, an expired object is still counted, and is found as null. */
  private void offers() throws InterruptedException {
    Offers offers = context.getBean(Offers.class);
    offers.save(new Offer("lasting", 3600));
    List<String> ids = new ArrayList<>();
    for (int id = 0; id < COUNT; id++) {
      ids.add(offers.save(new Offer("brief-" + id, 1)).id());
    }
    Steps.await(1L, offers::count);
    Steps.expect(List.of("lasting"), offers.findAll().stream().map(Offer::id).toList());
    Steps.awaitEvents(ids, expiredOffers);
  }
}
