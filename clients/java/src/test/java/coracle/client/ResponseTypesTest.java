package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.generated.Model;
import coracle.client.generated.Query;
import coracle.client.testing.CoracleExtension;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import tools.jackson.databind.json.JsonMapper;

@ExtendWith(CoracleExtension.class)
class ResponseTypesTest {
    @Test
    void jacksonWritesTheFieldsUnderTheNamesOfTheirAccessors(Coracle coracle) {
        long revision = coracle.kv().put("k", "v").revision();

        var written = new JsonMapper().valueToTree(coracle.kv().get("k").orElseThrow());
        assertEquals(revision, written.get("modRevision").asLong());
        assertEquals("k", written.get("key").asString());
        assertEquals(Value.TEXT, written.at("/value/contentType").asString());
    }

    @Test
    void aRawReadReturnsTheSameEntryAsJson(Coracle coracle) {
        var kv = coracle.kv();
        kv.put("text", "v", WriteOption.expiresIn(Duration.ofDays(1)));
        kv.put("a//b", Value.json("{ }"), WriteOption.session(coracle.session(Conditions.LONG)));
        kv.put("page", Value.of(new byte[] {'<'}, "text/html"));
        kv.put("empty", Value.of(new byte[0]));
        kv.put("cafe\u0301", Value.of(new byte[500_000], "Image/PNG; x=1"));

        for (String key : List.of("text", "a//b", "page", "empty", "cafe\u0301")) {
            Model.Entry json = coracle.api().kvGet(key, new Query()).orElseThrow();
            assertEquals(json, kv.get(key).orElseThrow());
        }
    }
}
