#!/bin/sh
# `coracle service watch` runs this on each change. It writes the current backends and reloads HAProxy without losing connections.
set -eu
cd "$HAPROXY_FOLDER"
{
	cat head.cfg
	for address in $CORACLE_SERVICE_ADDRESSES; do
		echo "    server $(echo "$address" | tr -c 'a-zA-Z0-9\n' _) $address"
	done
} >new.cfg
mv new.cfg haproxy.cfg
echo "$(date +%T) backends: $CORACLE_SERVICE_ADDRESSES"

# HAProxy loses a signal that arrives during a reload, so the reload is complete only when there is a new worker.
worker() { pgrep -n -P "$HAPROXY_PID" || true; }
before=$(worker)
for _ in $(seq 10); do
	kill -USR2 "$HAPROXY_PID"
	for _ in $(seq 10); do
		[ "$(worker)" = "$before" ] || exit 0
		sleep 0.1
	done
done
echo "HAProxy did not reload"
exit 1
