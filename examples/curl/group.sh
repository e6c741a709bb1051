#!/bin/sh
# Groups: join, wait for enough members, divide work.
set -eu
. "$(dirname "$0")/check.sh"
N=curl-example%2Fworkers

# A client waits until there are two members.
curl -s "$B/v1/groups/$N?min=2&wait=30s" >"$scratch/enough" &
waiting=$!
one=$(curl -s "$A/v1/groups/$N/members/w1?ttl=30s" -X PUT -d 10.0.0.7)
want '"size":1' "$one"
want '"size":2' "$(curl -s "$B/v1/groups/$N/members/w2?ttl=30s" -X PUT -d 10.0.0.8)"
wait $waiting
want '"id":"w2"' "$(cat "$scratch/enough")"

# Updating a member needs no session and does not create a new view.
view=$(member view "$(curl -s "$A/v1/groups/$N")")
want "\"view\":$view" "$(curl -s "$B/v1/groups/$N/members/w1?progress=40" -X PUT -d 10.0.0.7)"
want '"progress":40' "$(curl -s "$A/v1/groups/$N/members/w1")"

# Every node divides twelve slots of work in the same way.
shares=$(curl -s "$A/v1/groups/$N?slots=12" | grep -o '"slots":\[[^]]*\]')
want "$shares" "$(curl -s "$B/v1/groups/$N?slots=12" | grep -o '"slots":\[[^]]*\]')"

# A member tied to a connection leaves when curl exits.
curl -sN "$A/v1/groups/$N/members/w3?hold=true&ttl=1s&on_disconnect=expire" -X PUT -d 10.0.0.9 >"$scratch/hold" &
hold=$!
eventually "$scratch/hold" '"type":"acquired"'
want '"size":3' "$(curl -s "$B/v1/groups/$N")"
kill $hold
until curl -s "$B/v1/groups/$N" | grep -q '"size":2'; do sleep 0.1; done

# When a session ends, its members leave.
curl -s "$B/v1/sessions/$(member session "$one")" -X DELETE >/dev/null
want '"size":1' "$(curl -s "$A/v1/groups/$N")"
curl -s "$A/v1/groups/$N/members/w2" -X DELETE >/dev/null
want '"size":0' "$(curl -s "$B/v1/groups/$N")"
