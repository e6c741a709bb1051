package coracle_test

import (
	"encoding/json"
	"testing"

	"coracle.invalid/client/api"
)

func TestEveryQueueResponseHasItsFlowControlInConfig(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	check := func(queue api.Queue) {
		t.Helper()
		c := queue.Config
		equal(t, [3]int64{c.Burst, c.GroupConcurrency, c.MaxInFlight}, [3]int64{2, 3, 4})
		equal(t, [3]string{string(c.Dedup), string(c.Order), c.Rate}, [3]string{"while_waiting", "fair", "5/1s"})
	}
	check(*must(client.API().QueuesPut(ctx, t.Name(), &api.QueueConfigRequest{
		Burst: new(int64(2)), GroupConcurrency: new(int64(3)), MaxInFlight: new(int64(4)),
		Dedup: "while_waiting", Order: "fair", Rate: "5/1s",
	}, nil)))
	check(must(client.API().QueuesList(ctx, &api.QueuesListParams{Prefix: t.Name()})).Items[0])
	check(*must(client.Queue(t.Name()).Get(ctx)))
	for snapshot, err := range client.Queue(t.Name()).Watch(ctx) {
		check(must(snapshot, err).Items[0])
		break
	}
}

func TestEveryServiceResponseHasItsStrategyInConfig(t *testing.T) {
	t.Parallel()
	ctx, client := connect(t)
	calls, name := client.API(), t.Name()
	equal(t, must(calls.ServicesPut(ctx, name, &api.ServiceConfigRequest{Strategy: "random"}, nil)).Config.Strategy, "random")
	equal(t, must(calls.ServicesGet(ctx, name, nil)).Config.Strategy, "random")
	equal(t, must(calls.ServicesList(ctx, &api.ServicesListParams{Prefix: name})).Items[0].Config.Strategy, "random")
}

func TestConfigTypesKeepTheDefaultJSONEncoding(t *testing.T) {
	t.Parallel()
	for _, value := range []any{new(api.Queue), new(api.QueueConfig), new(api.Service), new(api.ServiceInstances)} {
		switch value.(type) {
		case json.Marshaler, json.Unmarshaler:
			t.Errorf("a struct that embeds %T would lose its other fields", value)
		}
	}
	var owned struct {
		api.Queue
		Owner string
	}
	expect(t, json.Unmarshal([]byte(`{"name":"jobs","Owner":"billing"}`), &owned))
	equal(t, owned.Owner, "billing")
	encoded := must(json.Marshal(api.QueueConfig{Kind: "fifo"}))
	equal(t, string(encoded), `{"kind":"fifo","overflow":"","paused":false,"single_active":false}`)
}
