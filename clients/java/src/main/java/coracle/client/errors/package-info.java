/** The errors of the client. All are unchecked. */
@NullMarked
package coracle.client.errors;

import org.jspecify.annotations.NullMarked;
