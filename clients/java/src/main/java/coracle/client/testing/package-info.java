/** A real node for tests. */
@NullMarked
package coracle.client.testing;

import org.jspecify.annotations.NullMarked;
