package same

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/wrapperspb"
)

// written is a directed case of lines such as `POST /v3/kv/range {}`, as people and small clients write them.
func (p *pair) written(caseName string, lines ...string) {
	p.runCase(caseName, func() {
		for _, line := range lines {
			verb, rest, _ := strings.Cut(line, " ")
			path, body, _ := strings.Cut(rest, " ")
			var replies [2]reply
			for side, transport := range p.transports {
				replies[side] = transport.(jsonTransport).raw(p.t.Context(), verb, path, []byte(body))
			}
			p.compare(line, wrapperspb.String(line), replies)
		}
	})
}

func TestJSONSyntax(t *testing.T) {
	p := newPair(t, byJSON)
	const write, read, txn = "POST /v3/kv/put ", "POST /v3/kv/range ", "POST /v3/kv/txn "
	two := txn + `{"success":[{"requestPut":{"key":"YQ==","value":"MQ=="}},{"request_put":{"key":"Yg==","value":"Mg=="}}]}`
	p.written("names", two, read+`{"key":"YQ==","rangeEnd":"AA==","keysOnly":true,"sortOrder":"DESCEND"}`,
		read+`{"key":"YQ==","unknown":{"a":[1]}}`, write+`{"key":"YQ==","prevKv":true}`)
	p.written("numbers", two, read+`{"key":"YQ==","range_end":"AA==","limit":1}`, read+`{"key":"YQ==","range_end":"AA==","limit":"1"}`,
		read+`{"key":"YQ==","range_end":"AA==","limit":1.0}`, read+`{"key":"YQ==","range_end":"AA==","limit":1e0}`,
		`POST /v3/lease/grant {"ID":9223372036854775807,"TTL":600}`, `POST /v3/lease/revoke {"ID":9223372036854775807}`)
	p.written("enums", two, read+`{"key":"YQ==","range_end":"AA==","sort_order":2,"sort_target":4}`,
		txn+`{"compare":[{"key":"YQ==","target":"CREATE","result":"GREATER","createRevision":0}]}`,
		txn+`{"compare":[{"key":"YQ==","target":3,"result":0,"value":"MQ=="}]}`)
	p.written("names in another case", two, read+`{"key":"YQ==","Limit":1,"RANGE_END":"AA=="}`,
		read+`{"key":"YQ==","range_end":"AA==","sort_order":"descend"}`)
	p.written("base64", write+`{"key":"YQ","value":"-_8"}`, write+`{"key":"Yg==","value":"+/8="}`, write+`{"key":"Yw\u003d\u003d"}`,
		read+`{"key":"AA","range_end":"AA"}`)
	p.written("null", write+`{"key":"YQ==","value":null,"lease":null,"prev_kv":null}`, txn+`{"compare":null,"success":[]}`)
	p.written("no body", read, txn, "POST /v3/lease/leases ", "POST /v3/kv/lease/leases {}", read+` {"key":"YQ=="} `+"\n")
	p.written("older paths", `POST /v3beta/kv/put {"key":"YQ=="}`, `POST /v3/kv/lease/timetolive {"ID":5}`, `POST /v3/kv/lease/revoke {"ID":5}`)
	p.written("JSON that cannot be read", read+`{`, read+`[]`, read+`key=a`, read+`{"key":"!"}`, read+`{"key":5}`,
		read+`{"key":"YQ==","limit":"x"}`, read+`{"key":"YQ==","limit":1.5}`, read+`{"key":"YQ==","limit":9223372036854775808}`,
		read+`{"key":"YQ==","limit":""}`, read+`{"key":"YQ==","keys_only":"true"}`, read+`{"key":"YQ==","keys_only":1}`,
		txn+`{"success":{}}`, txn+`{"success":[null]}`,
		txn+`{"success":[{"request_put":{"key":"YQ=="},"request_range":{"key":"YQ=="}}]}`)
	p.written("two targets of a compare", txn+`{"compare":[{"key":"YQ==","version":1,"value":"YQ=="}]}`)
	p.written("unknown names of enums", two, read+`{"key":"YQ==","range_end":"AA==","sort_order":"sideways"}`)
	p.written("base64 with bits left over", write+`{"key":"foo","value":"bar"}`, read+`{"key":"foo"}`)
	p.written("a field twice", read+`{"key":"YQ==","key":"Yg=="}`, read+`{"key":"YQ==","range_end":"AA==","rangeEnd":"AA=="}`)
	p.written("no such call", "POST /v3/kv/nothing {}", "GET /v3/kv/range ", "PUT /v3/kv/put {}")
	p.written("beside the calls", "GET /version ", "GET /health ", "GET /health?serializable=true ")
}
