members=$(call "$url/v1/members") || exit 5;
nodes=$(printf %s "$members" | jq -r '.items[].client_url | rtrimstr("/")') || exit;
printf '%s\n' "$nodes" | (code=0; while read -r node; do
  if call -m 3 --url "$node/readyz" >/dev/null; then echo "$node ready"; else echo "$node not ready"; code=5; fi;
done; exit $code);
