mkdir -p "$folder" && cd "$folder" || exit;
[ -z "$(find . -type l)" ] || { echo "there are links in $folder" >&2; exit 1; };
code=0; next=${revision:+revision=$revision};
while :; do
  page=$(call -G "$url/v1/kv?keys_only=true&limit=1000$stale${next:+&$next}" --data-urlencode "prefix=$prefix") || exit;
  revision=${revision:-$(printf %s "$page" | jq .revision)} || exit;
  names=$(printf %s "$page" | jq -r --arg p "$prefix" '.items[] | (.key // "" | ltrimstr($p)) as $name |
    if $name | test("^$|(^|/)\\.{0,2}/|(^|/)\\.\\.?$|[[:cntrl:]]") then tojson else "./" + $name end') || exit;
  printf '%s\n' "$names" | (while IFS= read -r name; do
    case $name in
      '') ;;
      ./*/) mkdir -p "$name";;
      ./*) call -G "$url/v1/kv?revision=$revision$stale" --data-urlencode "key=$prefix${name#./}" --create-dirs -o "$name";;
      *) printf 'no file for %s\n' "$name" >&2; false;;
    esac || code=1;
  done; exit $code) || code=1;
  next=$(printf %s "$page" | jq -r '.next_cursor // empty | @uri "cursor=\(.)"');
  [ -n "$next" ] || exit $code;
done;
