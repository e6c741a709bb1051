// Sends values through the generated Go client, and checks what comes back.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"log"
	"os"
	"reflect"

	api "github.com/GIT_USER_ID/GIT_REPO_ID"
)

const text = "blue \"é\"\n"

var (
	document = map[string]any{"to": "ann", "ids": []any{1.0, 2.0}}
	binary   = []byte{0, 255, 10, 13, 128}
	raw      = []any{[]byte(text), []byte(`{"to": "ann"}`), binary}
	all      = append(raw, text, document, binary)
)

func must[T any](result T, _ any, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return result
}

func check(actual, expected any) {
	if !reflect.DeepEqual(actual, expected) {
		log.Panicf("%#v is not %#v", actual, expected)
	}
}

// body returns the file from which the generated client reads a binary body.
func body(value any) *os.File {
	reader, writer, err := os.Pipe()
	must(0, nil, err)
	_, err = writer.Write(value.([]byte))
	must(0, nil, errors.Join(err, writer.Close()))
	return reader
}

// values returns the value of each entry or message: bytes, or what its JSON has.
func values(items any) []any {
	var decoded []struct {
		Value  any    `json:"value"`
		Base64 []byte `json:"value_base64"`
	}
	encoded, err := json.Marshal(items)
	must(0, nil, errors.Join(err, json.Unmarshal(encoded, &decoded)))
	var found []any
	for _, item := range decoded {
		if item.Base64 != nil {
			item.Value = item.Base64
		}
		found = append(found, item.Value)
	}
	return found
}

func main() {
	config := api.NewConfiguration()
	config.Servers = api.ServerConfigurations{{URL: os.Getenv("CORACLE_URL")}}
	client, ctx := api.NewAPIClient(config), context.Background()
	keys, queues, topics := client.KeysAPI, client.QueuesAPI, client.TopicsAPI

	for _, value := range raw {
		must(keys.KvPut(ctx, "app/raw").Body(body(value)).Execute())
		check(values([]any{must(keys.KvGet(ctx, "app/raw").Format("json").Execute())}), []any{value})
		must(queues.QueuesMessagesCreate(ctx, "jobs").Body(body(value)).Execute())
		must(topics.TopicsMessagesCreate(ctx, "events").Body(body(value)).Execute())
	}
	encoded := *api.NewNullableString(api.PtrString(base64.StdEncoding.EncodeToString(binary)))

	jobs := api.QueueSendMany{Items: []api.QueueSend{{Value: text}, {Value: document}, {ValueBase64: encoded}}}
	check(len(must(queues.QueuesSendBatch(ctx, "jobs").QueueSendMany(jobs).Execute()).Items), 3)
	received := must(queues.QueuesReceive(ctx, "jobs").Max(10).Execute())
	check(values(received.(map[string]any)["items"]), all)

	events := api.PublishBatch{Items: []api.PublishItem{{Value: text}, {Value: document}, {ValueBase64: encoded}}}
	must(topics.TopicsPublishBatch(ctx, "events").PublishBatch(events).Execute())
	check(values(must(topics.TopicsMessagesList(ctx, "events").After(0).Execute()).Items), all)

	barrier := api.BarrierSpec{Kind: api.PtrString("cyclic"), Parties: *api.NewNullableInt64(api.PtrInt64(2))}
	created := must(client.BarriersAPI.BarriersPut(ctx, "step").BarrierSpec(barrier).Execute())
	check(created.GetParties(), int64(2))
	_, _, err := keys.KvGet(ctx, "missing").Execute()
	check(err.(*api.GenericOpenAPIError).Model().(api.Problem).Code, "key_not_found")
}
