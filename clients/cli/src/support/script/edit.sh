tmp=$(mktemp -d) || exit;
code=$(call --no-fail "$url/v1/kv?key=$key" -D "$tmp/head" -o "$tmp/old" -w '%{http_code}');
case $code in
  200) guard="if-match: $(header etag)"; kind=$(header content-type); key="$key&keep_session=true";;
  404) guard='if-none-match: *'; kind='text/plain; charset=utf-8'; : >"$tmp/old";;
  *) echo "not read: $code" >&2; rm -r "$tmp"; exit 1;;
esac;
cp "$tmp/old" "$tmp/new" && sh -c "${VISUAL:-${EDITOR:-vi}}"' "$1"' sh "$tmp/new" && {
  { [ "$code" = 200 ] && cmp -s "$tmp/old" "$tmp/new"; } ||
    call -X PUT "$url/v1/kv?key=$key${comment:+&comment=$comment}" -H "$guard" -H "content-type: $kind" --data-binary "@$tmp/new";
} || { echo "your text is kept in $tmp/new" >&2; exit 1; };
rm -r "$tmp";
