role=$(call "$url/v1/auth/roles/$name" 2>/dev/null) || role='{}';
condition=$(printf %s "$role" | jq -r 'if .revision then "if-match: \"\(.revision)\"" else "if-none-match: *" end') || exit;
printf %s "$role" | jq -c --argjson change "$change" '{
  allow: (($change.allow // .allow // []) - $change.remove - $change.add + $change.add),
  limits: (.limits + $change.limits | with_entries(select(.value != null)))
} + ($change | {write_rate} | with_entries(select(.value != null)))' | call -X PUT "$url/v1/auth/roles/$name" -H "$condition" -H 'content-type: application/json' --data-binary @-;
