package coracle.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import coracle.client.errors.InvalidException;
import coracle.client.errors.ProtocolException;
import coracle.client.generated.Model;
import coracle.client.generated.Requests;
import coracle.client.internal.concurrent.Durations;
import coracle.client.internal.json.Fields;
import coracle.client.internal.json.Json;
import coracle.client.testing.TestServer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class InputTest {
    private static final String SECRET = "cor_secret";

    @Test
    void invalidArgumentsFailBeforeAnyRequest() {
        // A closed client would answer any call that got past its checks with another error.
        var coracle = new Coracle(new Config().url("127.0.0.1:1"));
        coracle.close();
        List<Executable> calls = List.of(
                () -> coracle.lock(null),
                () -> coracle.lock(""),
                () -> coracle.group("g").join(".."),
                () -> coracle.api().locksGet("."),
                () -> coracle.locks().acquire(Duration.ZERO),
                () -> coracle.lock("a").acquire(Duration.ofSeconds(-1)),
                () -> coracle.lock("a").acquire(null),
                () -> coracle.lock("a").ttl(Duration.ZERO),
                () -> coracle.kv().get("half \ud800 a pair"),
                () -> coracle.kv().put("k", "half \udc00 a pair"),
                () -> coracle.kv().put("k", (Value) null),
                () -> coracle.kv().put("k", Value.of(new byte[0], "text/plain\r\nInjected: 1")),
                () -> coracle.kv().watch("k", WatchOption.fromFirst()),
                () -> coracle.queue("q").work(0, job -> {}),
                () -> coracle.txn().send("q", Message.of("m").id("part")),
                () -> Value.of(new byte[] {(byte) 0xff}).text(),
                () -> Json.write(List.of(Double.NaN)),
                () -> TestServer.start("no-such-coracle-program"));
        for (int index = 0; index < calls.size(); index++) {
            assertThrows(InvalidException.class, calls.get(index), "call " + index);
        }
    }

    @Test
    void invalidSettingsAreRejectedWithoutShowingSecrets() {
        List<Map<String, String>> settings = List.of(
                Map.of("CORACLE_URL", "http://ann:" + SECRET + "@host"),
                Map.of("CORACLE_URL", "http://host?token=" + SECRET),
                Map.of("CORACLE_URL", "ftp://host"),
                Map.of("CORACLE_URL", ","),
                Map.of("CORACLE_URL", "http:/n1:7070"),
                Map.of("CORACLE_URL", "https//n1:7070"),
                Map.of("CORACLE_URL", "n1:"),
                Map.of("CORACLE_URL", "node_1:7070"),
                Map.of("CORACLE_TIMEOUT", "soon"),
                Map.of("CORACLE_TIMEOUT", "0"),
                Map.of("CORACLE_TOKEN", SECRET + "\nmore"),
                Map.of("CORACLE_USER", "ann"),
                Map.of("CORACLE_KEY", "ann.key"));
        for (var variables : settings) {
            var error =
                    assertThrows(InvalidException.class, () -> Config.fromEnvironment(variables), variables.toString());
            assertFalse(error.getMessage().contains(SECRET));
            variables.keySet().forEach(name -> assertTrue(error.getMessage().contains(name), error.getMessage()));
        }
    }

    @Test
    void noDescriptionShowsASecret() {
        for (Object described : List.of(
                new Config().token(SECRET),
                new Config().login("ann", SECRET),
                new Config().tokenFile(Path.of(SECRET)),
                new Config().clientCertificate(Path.of("ann.pem"), Path.of("-----BEGIN " + SECRET)),
                new Requests.Login().password(SECRET),
                Model.LoggedIn.fromJson(Map.of("token", SECRET, "valid_for", "0s")),
                Value.of(SECRET))) {
            assertFalse(
                    described.toString().contains(SECRET), described.getClass().getName());
        }
    }

    @Test
    void durationsConvertExactly() {
        assertEquals(Duration.ofMillis(3_690_500), Durations.parse("1h1m30.5s"));
        assertEquals(Duration.ofSeconds(30), Durations.parse("30"));
        assertEquals("1ms", Durations.format(Duration.ofNanos(1)));
        for (String malformed : List.of("", "1h30", "-1s", "1x", "s")) {
            assertThrows(InvalidException.class, () -> Durations.parse(malformed), malformed);
        }
    }

    @Test
    void inlinedValuesAreExactOrAnError() {
        assertEquals(Value.of("é"), value("{\"value\":\"é\",\"content_type\":\"text/plain; charset=utf-8\"}"));
        assertEquals(
                Value.json("1\n"),
                value("{\"value\":1,\"exact_base64\":\"MQo=\",\"content_type\":\"application/json\"}"));
        assertEquals(Value.json("7"), value("{\"family\":\"counters\",\"value\":7}"));
        for (String inline : List.of("null", "1.10", "\"text\"", "9".repeat(5000))) {
            var error = assertThrows(
                    ProtocolException.class,
                    () -> value("{\"value\":" + inline + ",\"content_type\":\"application/json\"}"));
            assertTrue(error.getMessage().contains("upgrade the server"));
        }
    }

    private static Value value(String json) {
        return new Fields(Json.parseObject(json.getBytes(UTF_8)).orElseThrow()).value();
    }
}
