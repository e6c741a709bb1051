/** Provides ShedLock's locks. */
@org.jspecify.annotations.NullMarked
package coracle.spring.shedlock;
