/** Reports the connection to the cluster to Spring Boot's health endpoint. */
@org.jspecify.annotations.NullMarked
package coracle.spring.health;
