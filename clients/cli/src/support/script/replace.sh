leader=$(printf %s "$members" | jq -r '.items[] | select(.leader).client_url | rtrimstr("/")');
[ "$(call --url "${leader:-$url}/v1/members/$id" | jq -r .state)" = down ] ||
  { echo "member $id is not known to be down" >&2; exit 1; };
call -X DELETE "$url/v1/members/$id" >/dev/null && echo "type this on the new machine: coracle serve --join ${leader:-$url}";
