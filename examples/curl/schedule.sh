#!/bin/sh
# Schedules: a cron schedule, a triggered run, pause and resume, a time that fires once.
set -eu
. "$(dirname "$0")/check.sh"
S=v1/schedules/curl-example%2Freport
Q=v1/queues/curl-example%2Freport.runs

curl -s "$A/$S" -X DELETE >/dev/null
curl -s "$A/$Q/purge" -X POST >/dev/null

# A single time fires once, even if the leader changes. It may be up to `grace` in the past.
now=$(date -u +%Y-%m-%dT%H:%M:%SZ)
want 201 "$(status "$A/$S" -X PUT -d "{\"at\":\"$now\",\"message\":{\"value\":\"full\"}}")"
job=$(curl -s "$B/$Q/receive?wait=30s" -X POST)
want '"value":"full"' "$job"
want "\"schedule-run\":\"curl-example/report@$now\"" "$job"

# The run succeeds when a worker acknowledges its message.
want '"ok":true' "$(curl -s "$A/$Q/ack?receipt=$(member receipt "$job")" -X POST)"
want '"fired":1,"succeeded":1' "$(curl -s "$B/$S")"

# A PUT replaces the settings and keeps the runs. The response lists the next five times, in UTC.
want 'T02:12:00Z"' "$(curl -s "$A/$S" -X PUT -d '{"cron":"12 3 29 2 *","zone":"Europe/Berlin"}')"

# A paused schedule has no next time, but it can still be triggered.
want '"paused":true,"next":[]' "$(curl -s "$B/$S/pause" -X POST)"
want '"state":"active"' "$(curl -s "$A/$S/trigger" -X POST)"
want '"paused":false' "$(curl -s "$B/$S/resume" -X POST)"

# The run fails when its message becomes a dead letter.
job=$(curl -s "$B/$Q/receive?wait=30s" -X POST)
want '"ok":true' "$(curl -s "$A/$Q/nack?receipt=$(member receipt "$job")&fatal=true" -X POST)"
want '"failed":1' "$(curl -s "$B/v1/schedules?prefix=curl-example/&attention=true")"

want '"deleted":1' "$(curl -s "$A/$S" -X DELETE)"
curl -s "$A/$Q.dead/purge" -X POST >/dev/null
