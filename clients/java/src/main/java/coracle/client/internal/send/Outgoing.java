package coracle.client.internal.send;

import coracle.client.internal.transport.Call;
import java.util.Map;
import java.util.function.Supplier;

/**
 * A validated message that has the same meaning in both of its forms.
 *
 * @param single the request that sends it alone
 * @param item builds its item of a batch
 * @param bytes the size of that item as JSON, or more
 */
public record Outgoing(Call single, Supplier<Map<String, Object>> item, int bytes) {}
