/** The Java client for Coracle. Start with {@link coracle.client.Coracle}. */
@org.jspecify.annotations.NullMarked
module coracle.client {
    requires tools.jackson.core;
    requires java.net.http;
    requires transitive org.jspecify;
    requires static com.fasterxml.jackson.annotation;
    requires static org.junit.jupiter.api;

    exports coracle.client;
    exports coracle.client.errors;
    exports coracle.client.generated;
    exports coracle.client.testing;
}
