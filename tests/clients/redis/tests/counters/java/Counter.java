import java.util.Scanner;
import java.util.function.ToLongFunction;

/** What the Java counters share. test_counting.py describes their arguments, input and output. */
final class Counter {
  private Counter() {}

  static void count(ToLongFunction<String> incr) {
    Scanner keys = new Scanner(System.in);
    while (keys.hasNextLine()) {
      String key = keys.nextLine();
      new Thread(() -> System.out.println(key + " " + outcome(incr, key))).start();
    }
    // The threads of a library would keep the process alive.
    System.exit(0);
  }

  private static String outcome(ToLongFunction<String> incr, String key) {
    try {
      return Long.toString(incr.applyAsLong(key));
    } catch (RuntimeException error) {
      return "failed: " + error.toString().replace('\n', ' ');
    }
  }
}
