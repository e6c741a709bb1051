// Package same sends the same raw requests to a new etcd and a new Coracle, over gRPC and JSON, and compares all
// responses. differences_test.go lists the allowed differences.
package same

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// reply is a response or an error in JSON form, so that both protocols are compared in the same way.
type reply map[string]any

func marshal(message proto.Message) []byte {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)
	if err != nil {
		panic(err)
	}
	return text
}

func parse(text []byte) reply {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	var a reply
	if err := decoder.Decode(&a); err != nil || a == nil {
		return reply{"text": string(text)}
	}
	return a
}

func replyOf(message proto.Message, err error) reply {
	if err != nil {
		return reply{"code": json.Number(fmt.Sprint(int(status.Code(err)))), "message": status.Convert(err).Message()}
	}
	return parse(marshal(message))
}

// at returns the value at a path such as header.revision, or nil.
func (a reply) at(path string) any {
	var here any = map[string]any(a)
	for name := range strings.SplitSeq(path, ".") {
		object, _ := here.(map[string]any)
		here = object[name]
	}
	return here
}

func (a reply) number(path string) int64 {
	number, _ := strconv.ParseInt(fmt.Sprint(a.at(path)), 10, 64)
	return number
}

func (a reply) is(path string) bool { return a.at(path) == true }

func (a reply) failed() bool { return a["code"] != nil }

func (a reply) list(path string) (items []reply) {
	list, _ := a.at(path).([]any)
	for _, item := range list {
		items = append(items, item.(map[string]any))
	}
	return items
}

func (a reply) String() string {
	text, _ := json.Marshal(a)
	return short(string(text))
}

func short(text string) string {
	if len(text) > 900 {
		return fmt.Sprintf("%s… (%d bytes)", text[:900], len(text))
	}
	return text
}

// fields returns all leaf values as JSON, by paths such as kvs.0.key.
func (a reply) fields() map[string]string {
	fields := map[string]string{}
	flatten(fields, "", "", map[string]any(a))
	return fields
}

func flatten(fields map[string]string, path, name string, value any) {
	below := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch value := value.(type) {
	case reply:
		flatten(fields, path, name, map[string]any(value))
	case map[string]any:
		fields[path] = "{}"
		for name, member := range value {
			flatten(fields, below(name), name, member)
		}
	case []any:
		fields[path] = "[]"
		// etcd keeps these in maps, so their order is arbitrary.
		if name == "leases" || name == "keys" {
			value = slices.SortedFunc(slices.Values(value), func(a, b any) int {
				return strings.Compare(fmt.Sprint(a), fmt.Sprint(b))
			})
		}
		for i, item := range value {
			flatten(fields, below(strconv.Itoa(i)), "", item)
		}
	default:
		if _, isText := value.(string); isText && (name == "cluster_id" || name == "member_id" || name == "raft_term") {
			value = "any"
		}
		text, _ := json.Marshal(value)
		fields[path] = string(text)
	}
}

// differing returns the paths at which two responses differ.
func differing(one, other map[string]string) (paths []string) {
	both := maps.Clone(one)
	maps.Copy(both, other)
	for path := range both {
		if one[path] != other[path] {
			paths = append(paths, path)
		}
	}
	slices.Sort(paths)
	return paths
}
