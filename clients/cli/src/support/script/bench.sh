tmp=$(mktemp -d) || exit; trap 'rm -r "$tmp"' EXIT;
printf "%${size}s" '' >"$tmp/value";
timed() { call -D "$tmp/head" -o "$tmp/body" -w "$work\t%{time_total} s\t%{method} %{url}\n" "$@" || exit; };
for work in "$@"; do
  case $work in
    put) timed -T "$tmp/value" "$url/v1/kv/$run"; timed -X DELETE "$url/v1/kv/$run" >/dev/null;;
    get) timed -T "$tmp/value" "$url/v1/kv/$run" >/dev/null; timed "$url/v1/kv/$run";
      timed -X DELETE "$url/v1/kv/$run" >/dev/null;;
    lock) timed -X POST "$url/v1/locks/$run/acquire?ttl=10s";
      timed -X POST "$url/v1/locks/$run/release?session=$(sed 's/.*"session":"//; s/".*//' "$tmp/body")";;
    queue) timed --data-binary "@$tmp/value" "$url/v1/queues/$run/messages";
      timed -X POST "$url/v1/queues/$run/receive?format=raw";
      timed "$url/v1/queues/$run/ack" -H 'content-type: application/json' -d "{\"receipts\":[\"$(header coracle-receipt)\"]}";;
  esac;
done;
