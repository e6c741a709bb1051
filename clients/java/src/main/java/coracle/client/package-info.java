/** The client, and a handle for each recipe. Start with {@link coracle.client.Coracle}. */
@NullMarked
package coracle.client;

import org.jspecify.annotations.NullMarked;
