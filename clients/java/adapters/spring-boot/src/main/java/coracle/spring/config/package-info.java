/** Imports the keys under a prefix into Spring's environment, and keeps them current. */
@org.jspecify.annotations.NullMarked
package coracle.spring.config;
