/** Finds the instances of services for Spring Cloud. */
@org.jspecify.annotations.NullMarked
package coracle.spring.discovery;
