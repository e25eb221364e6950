package applications;

import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.function.Supplier;

/** What the Java applications share. test_applications.py describes their input and output. */
final class Steps {
  /** How long anything may take on a busy machine. */
  static final Duration PATIENCE = Duration.ofSeconds(60);

  interface Step {
    void run() throws Exception;
  }

  private Steps() {}

  static void serve(Map<String, Step> steps) {
    Scanner names = new Scanner(System.in);
    while (names.hasNextLine()) {
      try {
        steps.get(names.nextLine()).run();
        System.out.println("ok");
      } catch (Exception | AssertionError error) {
        error.printStackTrace();
        System.out.println("failed: " + error.toString().replace('\n', ' '));
      }
    }
    // The threads of a library would keep the process alive.
    System.exit(0);
  }

  static void expect(Object expected, Object found) {
    if (!expected.equals(found)) {
      throw new AssertionError("expected " + expected + ", but found " + found);
    }
  }

  static void await(Object expected, Supplier<Object> look) throws InterruptedException {
    Instant deadline = Instant.now().plus(PATIENCE);
    while (!expected.equals(look.get()) && Instant.now().isBefore(deadline)) {
      Thread.sleep(20);
    }
    expect(expected, look.get());
  }

  /** Waits until exactly these events were heard. Libraries call listeners from several threads, so in any order. */
  static void awaitEvents(List<String> expected, Collection<String> heard) throws InterruptedException {
    await(expected.stream().sorted().toList(), () -> heard.stream().sorted().toList());
    heard.clear();
  }
}
