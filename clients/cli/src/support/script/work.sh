tmp=$(mktemp -d) || exit; trap 'rm -r "$tmp"' EXIT; trap 'exit 130' INT TERM;
while :; do
  call -X POST "$url/v1/queues/$queue/receive?format=raw&wait=1m${visibility:+&visibility=$visibility}${owner:+&owner=$owner}"
    -D "$tmp/head" >"$tmp/body" || exit;
  receipt=$(header coracle-receipt); tries=$(header coracle-deliveries);
  [ -n "$receipt" ] || continue;
  code=0;
  case $(header coracle-batch) in
    true) echo 'this script cannot process a batch; run coracle queue work without --curl' >&2; code=126;;
    *) CORACLE_URL=$url CORACLE_QUEUE=$name CORACLE_MESSAGE_ID=$(header coracle-message-id) CORACLE_DELIVERIES=$tries
      CORACLE_RECEIPT=$receipt env "$@" <"$tmp/body" || code=$?;;
  esac;
  case $code in
    0) how=ack;;
    126|127) how='nack?count=false&delay=0s'; once=true;;
    75) how="nack?delay=$delay";;
    *) how="nack?delay=$((tries > 6 ? 60 : 1 << (tries - 1)))s";;
  esac;
  call "$url/v1/queues/$queue/$how" -H 'content-type: application/json' -d "{\"receipts\":[\"$receipt\"]}" >/dev/null || exit;
  [ "$once" = false ] || exit $code;
done;
