/** Provides Spring Integration's locks. */
@org.jspecify.annotations.NullMarked
package coracle.spring.integration;
