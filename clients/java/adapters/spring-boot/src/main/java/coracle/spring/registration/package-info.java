/** Registers the application as an instance of a service, through Spring Cloud's interfaces. */
@org.jspecify.annotations.NullMarked
package coracle.spring.registration;
