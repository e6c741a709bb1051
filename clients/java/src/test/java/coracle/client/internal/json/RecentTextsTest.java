package coracle.client.internal.json;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class RecentTextsTest {
    @Test
    void aRepeatedTextIsParsedOnceAndNeverConfusedWithAnother() {
        var calls = new AtomicInteger();
        var parser = new RecentTexts<>(text -> {
            calls.incrementAndGet();
            return Integer.valueOf(text);
        });

        for (int number = 0; number < 1000; number++) {
            assertEquals(number, parser.apply(String.valueOf(number)));
            assertEquals(number, parser.apply(String.valueOf(number)));
        }
        assertEquals(1000, calls.get());
    }
}
