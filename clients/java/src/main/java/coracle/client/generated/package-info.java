/** The API's types and plain calls, generated from the OpenAPI document. */
@NullMarked
package coracle.client.generated;

import org.jspecify.annotations.NullMarked;
