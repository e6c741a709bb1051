#!/bin/sh
# Rate limits: take tokens, be denied, wait for a token, reset.
set -eu
. "$(dirname "$0")/check.sh"
R=v1/rates/curl-example%2Fmail

# All nodes share one bucket. It holds three tokens, and gains one per hour.
curl -s "$A/$R" -X DELETE >/dev/null
want '"allowed":true,"remaining":2' "$(curl -s "$A/$R/take?rate=1/1h&burst=3" -X POST)"
want '"allowed":true,"remaining":0' "$(curl -s "$B/$R/take?rate=1/1h&burst=3&tokens=2" -X POST)"

# A denied take is not an error. It takes nothing, and `retry_after` is the time until the next token.
want '"allowed":false' "$(curl -s "$A/$R/take?rate=1/1h&burst=3" -X POST)"
want '"rate":"1/1h","burst":3,"remaining":0' "$(curl -s "$B/$R")"

# A take is denied at once if its token would not arrive within `wait`.
want '"allowed":false' "$(curl -s "$B/$R/take?rate=1/1h&burst=3&wait=1m" -X POST)"

# A reset refills the bucket, and a full bucket is not stored.
want '"deleted":1' "$(curl -s "$A/$R" -X DELETE)"
want '"code":"rate_not_found"' "$(curl -s "$B/$R")"

# With `wait`, the response comes when the token has arrived.
for url in "$A" "$B" "$A"; do
	want '"allowed":true' "$(curl -s "$url/$R/take?rate=10/1s&burst=1&wait=10s" -X POST)"
done
