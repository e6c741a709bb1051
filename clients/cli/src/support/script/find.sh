members=$(call "$url/v1/members") || exit;
id=$(printf %s "$members" | jq -r --arg m "$member" '[.items[] | select(.name == $m or .id == $m or "id:" + .id == $m)] |
  if length == 1 then .[0].id else error("\(length) members are called \($m)") end') || exit;
