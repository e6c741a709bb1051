package same

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// intendedDifferences lists all intended differences. `where` matches the name of the method or of the directed case.
var intendedDifferences = []struct {
	where, field string
	when         func(difference) bool
	why          string
}{
	// Values that differ between any two servers.
	{"LeaseTimeToLive", "TTL", near, "time passes between the two calls"},
	{"Status", "dbSize|dbSizeInUse|dbSizeQuota|leader|raftIndex|raftTerm|raftAppliedIndex", inBoth, "each server has its own"},
	{"Hash|HashKV", "hash", inBoth, "hashes are compared between the members of one cluster"},
	{"MemberList", `members\.0\.(ID|name|peerURLs\.0|clientURLs\.0)`, inBoth, "each server has its own"},
	{"a lease without an id", "ID", inBoth, "the server chooses it"},
	{"a lock without a lease", `key|leader\.key|leader\.lease`, inBoth, "the server chooses the lease"},
	{"JSON that cannot be read", "message", inBoth, "the words are those of the parser"},
	{"Status|GET /version ", "version|etcdserver", ours(`"3.7.0"`), "the protocol has no patch releases"},

	// Coracle returns additional information.
	{".*", "error", repeatsMessage, "clients of etcd up to 3.5 read `error`"},
	{"GET /version ", "version|api", onlyOurs, "Coracle's own fields"},
	{"Range|Txn", `.*kvs\.\d+\.lease`, leaseOfKeysOnly, "keys_only keeps the lease, as etcd did up to 3.6"},
	{"HashKV", "compact_revision", atTheCompactedRevision, "etcd replies with what it noted before the compaction"},
	{"GET /health.*", "http.type", ours(`"application/json"`), "it is JSON"},
	{"no such call", "http.status", ours("405"), "the status for a wrong method"},

	// etcd's response is misleading.
	{"Range|Txn", `.*kvs\..*`, sortedWithoutOrder, "etcd sorts only the first limit+1 keys if a target comes without an order"},
	{"the lease of a candidate ends", ".*", refused(2), "etcd tells a candidate that it leads when its key is gone"},
	{"the leader campaigns with another value", "header.revision", inBoth, "etcd tells the revision before it wrote the value"},
	{"Put|Txn", `code|message|http\.status`, tooLargeByJSON, "429 tells a client to send the same again"},
	{"unknown names of enums", ".*", refused(3), "etcd ignores them"},
	{"unknown ways to compare", ".*", refused(3), "etcd takes them for true"},

	{"a range before the first revision", ".*", refused(0), "a negative revision means now, inside a transaction as outside"},
	{"the first compaction, at 0", ".*", refused(0), "nothing is compacted by it, however often"},

	// JSON is read more leniently.
	{"names in another case|a field twice|two targets of a compare", ".*", refused(0), "what is meant is clear, or the last one counts"},

	// Features that Coracle does not have.
	{"GET /version ", "storage", ours(""), "there is no file of etcd's that could have a version"},
	{"a key changes twice in a revision", `events.*`, always, "a revision has one event for a key: its outcome"},
	{"transactions 1\\d\\d deep", ".*", refused(3, 13), "the depth of a message is bounded"},
	{"an alarm is raised by hand", ".*", refused(12), "alarms come and go with their causes"},
	{"Downgrade", ".*", refused(12), "--hold-level keeps the way back"},

	// Users.
	{"users: .*", `.*[rR]evision`, always, "a login or a change of access takes a revision, and strangers are told none"},
	{"Authenticate", "token", inBoth, "each server has its own"},
	{"users: .*", "header", onlyOurs, "every reply has one"},
	{"users: no password", `code|message|http\.status`, refused(3), "etcd tells anybody that this user is there"},
	{"users: members for strangers", ".*", refused(0), "older clients ask before they log in"},
	{"users: a blind range delete", ".*", refused(7), "it tells how many keys there were"},
}

// difference is one field that differs between the two responses.
type difference struct {
	caseName, method string
	request          proto.Message
	replies          [2]reply
	// field is a path such as kvs.0.key; etcd and ours are the values there as JSON, or empty.
	field, etcd, ours string
	compacted         int64
}

var patterns sync.Map

func matches(pattern, text string) bool {
	compiled, known := patterns.Load(pattern)
	if !known {
		compiled = regexp.MustCompile("^(" + pattern + ")$")
		patterns.Store(pattern, compiled)
	}
	return compiled.(*regexp.Regexp).MatchString(text)
}

func isIntended(d difference) bool {
	for _, w := range intendedDifferences {
		if (matches(w.where, d.method) || matches(w.where, d.caseName)) && matches(w.field, d.field) && w.when(d) {
			return true
		}
	}
	return false
}

func always(difference) bool { return true }

func inBoth(d difference) bool { return d.etcd != "" && d.ours != "" }

func onlyOurs(d difference) bool { return d.etcd == "" }

func ours(value string) func(difference) bool {
	return func(d difference) bool { return d.ours == value }
}

func refused(codes ...int64) func(difference) bool {
	return func(d difference) bool { return slices.Contains(codes, d.replies[1].number("code")) }
}

func repeatsMessage(d difference) bool {
	return onlyOurs(d) && d.replies[1]["error"] == d.replies[1]["message"]
}

func tooLargeByJSON(d difference) bool {
	return d.replies[0].number("http.status") == 429 && d.replies[1]["message"] == "etcdserver: request is too large"
}

func near(d difference) bool {
	etcd, ours := d.replies[0].number(d.field), d.replies[1].number(d.field)
	return etcd > 0 && ours > 0 && max(etcd-ours, ours-etcd) < 30
}

func atTheCompactedRevision(d difference) bool {
	return d.request.(*pb.HashKVRequest).Revision == d.compacted && d.replies[1].number(d.field) == d.compacted
}

func leaseOfKeysOnly(d difference) bool { return onlyOurs(d) && d.rangeRequest().GetKeysOnly() }

func sortedWithoutOrder(d difference) bool {
	r := d.rangeRequest()
	return r.GetLimit() > 0 && r.SortOrder == pb.RangeRequest_NONE && r.SortTarget != pb.RangeRequest_KEY
}

// rangeRequest returns the range request, possibly nested in transactions, whose response contains the field.
func (d difference) rangeRequest() *pb.RangeRequest {
	found, _ := d.request.(*pb.RangeRequest)
	request, _ := d.request.(*pb.TxnRequest)
	a := d.replies[0]
	for path := strings.Split(d.field, "."); request != nil && len(path) > 3; path = path[3:] {
		branch := request.Failure
		if a.is("succeeded") {
			branch = request.Success
		}
		place, _ := strconv.Atoi(path[1])
		if place >= len(a.list("responses")) {
			return nil
		}
		found, request = branch[place].GetRequestRange(), branch[place].GetRequestTxn()
		a, _ = a.list("responses")[place]["response_txn"].(map[string]any)
	}
	return found
}
