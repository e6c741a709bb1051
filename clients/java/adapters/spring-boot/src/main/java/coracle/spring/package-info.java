/** Configures a Coracle client from Spring Boot's properties. Each subpackage adapts it to one optional library. */
@org.jspecify.annotations.NullMarked
package coracle.spring;
