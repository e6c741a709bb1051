package coracle.client.testing;

import coracle.client.Coracle;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * An extension for JUnit 5 and 6 that passes a {@link Coracle} client or a {@link TestServer} to tests.
 *
 * <pre>{@code
 * @ExtendWith(CoracleExtension.class)
 * class DeployTest {
 *     @Test
 *     void recordsTheVersion(Coracle coracle) { ... }
 * }
 * }</pre>
 *
 * <p>Each test has its own empty node, which its {@code BeforeEach} methods share. A parameter of a {@code BeforeAll}
 * method or a constructor starts one node for the whole class instead.
 */
// JUnit is optional, so the module cannot require it for its users. JUnit 5 lacks what replaces the deprecated calls.
@SuppressWarnings({"exports", "deprecation"})
public final class CoracleExtension implements ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE =
            ExtensionContext.Namespace.create(CoracleExtension.class);

    public CoracleExtension() {}

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext test) {
        Class<?> type = parameter.getParameter().getType();
        return type == Coracle.class || type == TestServer.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext test) {
        Node node = test.getStore(NAMESPACE)
                .getOrComputeIfAbsent(Node.class, key -> new Node(TestServer.start()), Node.class);
        return parameter.getParameter().getType() == Coracle.class ? node.client : node.server;
    }

    /** JUnit closes it with the test: versions before 5.13 by the first interface, and later ones by the second. */
    private static final class Node implements ExtensionContext.Store.CloseableResource, AutoCloseable {
        private final TestServer server;
        private final Coracle client;

        Node(TestServer server) {
            this.server = server;
            client = server.newClient();
        }

        @Override
        public void close() {
            try (server) {
                client.close();
            }
        }
    }
}
