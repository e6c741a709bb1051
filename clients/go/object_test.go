package coracle_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestASettingStaysUntilItIsReset(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue(t.Name())
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{MaxBytes: new(int64(1000))}))
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{MaxLength: new(int64(7))}))
	equal(t, must(queue.Get(ctx)).Config.MaxBytes, 1000)

	expect(t, queue.ResetConfig(ctx, []string{"max_bytes"}, api.QueueConfigRequest{}))
	equal(t, must(queue.Get(ctx)).Config.MaxBytes, 0)
	equal(t, must(queue.Get(ctx)).Config.MaxLength, 7)

	topic := client.Topic(t.Name())
	expect(t, topic.Configure(ctx, api.TopicConfigRequest{Overflow: "reject", KeepHandled: new(true)}))
	expect(t, topic.Configure(ctx, api.TopicConfigRequest{MaxAge: new(api.Duration(time.Hour))}))
	equal(t, must(topic.Get(ctx)).Config.KeepHandled, true)
	expect(t, topic.ResetConfig(ctx, []string{"all"}, api.TopicConfigRequest{}))
	equal(t, *must(topic.Get(ctx)).Config, api.TopicConfig{Overflow: "drop_oldest"})
}

func TestEveryChangeOfSettingsAsksToMerge(t *testing.T) {
	var merges atomic.Int64
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Get("merge") == "true" {
			merges.Add(1)
		}
		forward.ServeHTTP(w, r)
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}})

	expect(t, client.Lock(t.Name()).Configure(ctx, api.LockConfigRequest{}))
	expect(t, client.Queue(t.Name()).Configure(ctx, api.QueueConfigRequest{}))
	expect(t, client.Service(t.Name()).Configure(ctx, api.ServiceConfigRequest{}))
	expect(t, client.Topic(t.Name()).Configure(ctx, api.TopicConfigRequest{}))
	expect(t, client.Topic(t.Name()).Subscription("s").Configure(ctx, api.SubscriptionConfig{}))
	must(client.KV().SetVersionPolicy(ctx, t.Name()+"/"))
	equal(t, merges.Load(), 6)
}
