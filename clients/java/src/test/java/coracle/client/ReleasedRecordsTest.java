package coracle.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import coracle.client.generated.Model;
import coracle.client.internal.json.AddedField;
import java.lang.ref.WeakReference;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

class ReleasedRecordsTest {
    private static Model.AuthRole role(long writeRate) {
        return Model.AuthRole.fromJson(
                Map.of("name", "app", "revision", 1L, "limits", Map.of(), "write_rate", writeRate));
    }

    @Test
    void releasedConstructorEqualsADecodedRecordWithAddedFields() {
        var decoded = role(100);
        var constructed = new Model.AuthRole(List.of(), decoded.limits(), "app", 1, null, List.of());
        assertEquals(constructed, decoded);
        assertNull(constructed.writeRate());
    }

    @Test
    void equalRecordsKeepTheirOwnAddedFields() {
        var slow = role(1);
        var fast = role(2);
        System.gc();
        assertEquals(List.of(1L, 2L), List.of(slow.writeRate(), fast.writeRate()));
    }

    @Test
    @Timeout(60)
    void addedValueIsFreedWithItsRecord() throws InterruptedException {
        var field = new AddedField<Object>("absent");
        var value = new Object();
        var freed = new WeakReference<>(value);
        field.set(new Model.Gap(0, 1), value);
        value = null;
        while (!freed.refersTo(null)) {
            System.gc();
            field.set(new Model.Gap(0, 1), "absent");
            Thread.sleep(10);
        }
    }
}
