package coracle_test

import (
	"bufio"
	"bytes"
	"net/http"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// A field that the server gains would otherwise only show in a benchmark.
func TestTheUsualMessagesOfANodeTakeTheFastPath(t *testing.T) {
	ctx, client := connect(t)
	topic := client.Topic("fast")
	expect(t, topic.Subscription("plain").Declare(ctx, api.SubscriptionConfig{}))
	expect(t, topic.Subscription("forwarding").Declare(ctx, api.SubscriptionConfig{ForwardTo: new("fast-forwarded")}))
	must(topic.Publish(ctx, coracle.Text("m"), coracle.Header("a", "b"), coracle.MessageKey("k"), coracle.TTL(time.Hour)))
	must(client.Queue("fast").Send(ctx, coracle.Text("m"), coracle.Header("a", "b"), coracle.DedupID("d"), coracle.TTL(time.Hour)))
	session := "&detach=true&session=" + must(client.Session(ctx, time.Minute)).ID()

	for path, method := range map[string]string{
		"queues/fast/receive?wait=1m" + session:                     "POST",
		"queues/fast-forwarded/receive?wait=1m" + session:           "POST",
		"topics/fast/subscriptions/plain/receive?wait=1m" + session: "POST",
		"topics/fast/messages?watch=true&after=0":                   "GET",
	} {
		request := must(http.NewRequestWithContext(ctx, method, node.URL+"/v1/"+path, nil))
		request.Header.Set("Coracle-Values", "base64")
		request.Close = true
		response := must(http.DefaultClient.Do(request))
		lines := bufio.NewScanner(response.Body)
		equal(t, lines.Scan(), true)
		expect(t, response.Body.Close())

		equal(t, bytes.Contains(lines.Bytes(), []byte("value_base64")), true)
		if !coracle.CompareDecoders(t, lines.Bytes()) {
			t.Errorf("%s: the fast path rejects %s", path, lines.Bytes())
		}
	}
}
