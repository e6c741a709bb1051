package coracle_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// queued starts a call, and returns once it waits for its lane.
func queued(t *testing.T, client *coracle.Client, call func() error) <-chan error {
	t.Helper()
	before, _ := client.WaitingSends()
	result := background(call)
	eventually(t, "the call waits", func() bool {
		calls, _ := client.WaitingSends()
		return calls > before
	})
	return result
}

// queuedTexts queues a send for each text, in this order.
func queuedTexts(ctx context.Context, t *testing.T, client *coracle.Client, queue string, texts ...string) (results []<-chan error) {
	t.Helper()
	for _, text := range texts {
		send := func() error { return errorOf(client.Queue(queue).Send(ctx, coracle.Text(text))) }
		results = append(results, queued(t, client, send))
	}
	return results
}

func storedTexts(ctx context.Context, queue string) string {
	var texts []string
	for message, err := range node.Client.Queue(queue).Messages(ctx) {
		texts = append(texts, must(message, err).Value.String())
	}
	return strings.Join(texts, " ")
}

// connectWithBatches returns a client whose batches go to handle. Its other requests go to the node.
func connectWithBatches(t *testing.T, handle func(http.ResponseWriter, *http.Request, http.Handler)) (context.Context, *coracle.Client) {
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.URL.Query().Has("batch") {
			handle(w, r, forward)
		} else {
			forward.ServeHTTP(w, r)
		}
	})
	return connectTo(t, coracle.Config{URLs: []string{url}, Timeout: 2 * patience})
}

func TestCombinedSendsKeepTheirOptionsAndResults(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("combined")
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{Kind: api.QueueKindPriority}))
	messages := []coracle.Message{
		{Value: coracle.Bytes([]byte{0, 255}), Options: []coracle.Option{coracle.DedupID("d"), coracle.Priority(3)}},
		{Value: coracle.Text("again"), Options: []coracle.Option{coracle.DedupID("d")}},
		{Value: coracle.Bytes(nil), Options: []coracle.Option{coracle.Header("a", "b"), coracle.MessageGroup("g")}},
		{Value: coracle.Value{Bytes: []byte("{ }"), ContentType: "application/json"}, Options: []coracle.Option{coracle.Delay(time.Hour)}},
	}

	leave := client.OccupyLane("queues", "combined")
	sent := make([]*api.QueueSent, len(messages))
	var results []<-chan error
	for i, message := range messages {
		results = append(results, queued(t, client, func() (err error) {
			sent[i], err = queue.Send(ctx, message.Value, message.Options...)
			return err
		}))
	}
	leave()
	for _, result := range results {
		expect(t, <-result)
	}

	equal(t, *sent[1], api.QueueSent{ID: sent[0].ID, Revision: sent[3].Revision, Duplicate: true})
	for _, i := range []int{0, 2, 3} {
		stored := must(queue.Message(ctx, sent[i].ID))
		equal(t, stored.Value.String(), messages[i].Value.String())
		equal(t, stored.Value.ContentType, messages[i].Value.ContentType)
	}
	equal(t, must(queue.Message(ctx, sent[0].ID)).Priority, 3)
	equal(t, must(queue.Message(ctx, sent[2].ID)).Group, "g")
	equal(t, must(queue.Message(ctx, sent[2].ID)).Headers["a"], "b")
	equal(t, must(queue.Get(ctx)).Delayed, 1)
}

func TestCombinedItemsFillTheGenerationsOfABarrierQueue(t *testing.T) {
	ctx, client := connect(t)
	queue := client.Queue("combined-barrier")
	pairs := api.QueueBarrierRequest{Size: api.Ptr[int64](2)}
	expect(t, queue.Configure(ctx, api.QueueConfigRequest{Kind: api.QueueKindBarrier, Barrier: &pairs}))

	leave := client.OccupyLane("queues", "combined-barrier")
	var generations [5]int64
	var results []<-chan error
	for i := range generations {
		results = append(results, queued(t, client, func() error {
			generations[i] = must(queue.Send(ctx, coracle.Text("item"), coracle.ItemID(fmt.Sprint(i)))).Generation
			return nil
		}))
	}
	leave()
	for _, result := range results {
		<-result
	}

	equal(t, generations, [5]int64{1, 1, 2, 2, 3})
}

func TestEachPublishGetsItsOwnSeqWhenResponsesAreLost(t *testing.T) {
	const publishers = 40
	const each = 20
	var batches atomic.Int64
	ctx, client := connectWithBatches(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if batches.Add(1)%4 == 1 {
			forward.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	topic := client.Topic("combined")

	var textOfSeq sync.Map
	var results []<-chan error
	for publisher := range publishers {
		results = append(results, background(func() error {
			for i := range each {
				text := fmt.Sprint(publisher, "-", i)
				textOfSeq.Store(must(topic.Publish(ctx, coracle.Text(text), coracle.MessageKey(text))).Seq, text)
			}
			return nil
		}))
	}
	for _, result := range results {
		<-result
	}

	equal(t, batches.Load() > 1, true)
	equal(t, must(topic.Get(ctx)).Messages, publishers*each)
	for update, err := range topic.Subscribe(ctx, coracle.FromFirst()) {
		for _, message := range must(update, err).Messages {
			text, _ := textOfSeq.Load(message.Seq)
			equal(t, text, any(message.Value.String()))
			equal(t, text, any(message.Key))
		}
		if update.Type == coracle.UpdateSynced {
			break
		}
	}
	eventually(t, "the lane is removed", func() bool {
		_, lanes := client.WaitingSends()
		return lanes == 0
	})
}

func TestAnInvalidSendFailsAloneAndTheOthersKeepTheirOrder(t *testing.T) {
	ctx, client := connect(t)
	leave := client.OccupyLane("queues", "split")
	results := queuedTexts(ctx, t, client, "split", "a", "b")
	wrong := queued(t, client, func() error {
		return errorOf(client.Queue("split").Send(ctx, coracle.Text("wrong"), coracle.Priority(1)))
	})
	results = append(results, queuedTexts(ctx, t, client, "split", "c", "d")...)
	leave()

	expect(t, <-wrong, coracle.ErrQueueKindMismatch)
	for _, result := range results {
		expect(t, <-result)
	}
	equal(t, storedTexts(ctx, "split"), "a b c d")
}

func TestCancelingASendAffectsNoOther(t *testing.T) {
	arrived := make(chan struct{}, 10)
	proceed := make(chan struct{})
	ctx, client := connectWithBatches(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		arrived <- struct{}{}
		<-proceed
		forward.ServeHTTP(w, r)
	})
	early, cancelEarly := context.WithCancel(ctx)
	late, cancelLate := context.WithCancel(ctx)
	buffer := []byte("late")

	leave := client.OccupyLane("queues", "canceled")
	lateResult := queued(t, client, func() error { return errorOf(client.Queue("canceled").Send(late, coracle.Bytes(buffer))) })
	earlyResult := queuedTexts(early, t, client, "canceled", "early")[0]
	keptResult := queuedTexts(ctx, t, client, "canceled", "kept")[0]
	cancelEarly()
	earlyErr := <-earlyResult

	leave()
	<-arrived
	cancelLate()
	lateErr := <-lateResult
	copy(buffer, "used")
	close(proceed)

	expect(t, earlyErr, context.Canceled)
	equal(t, coracle.EffectOf(earlyErr), coracle.EffectNone)
	expect(t, lateErr, context.Canceled)
	equal(t, coracle.EffectOf(lateErr), coracle.EffectUnknown)
	expect(t, <-keptResult)
	equal(t, storedTexts(ctx, "canceled"), "late kept")
}

func TestABatchEndsWhenAllItsCallersHaveLeft(t *testing.T) {
	arrived := make(chan struct{}, 1000)
	ctx, client := connectWithBatches(t, func(http.ResponseWriter, *http.Request, http.Handler) {
		arrived <- struct{}{}
		panic(http.ErrAbortHandler)
	})
	sending, cancel := context.WithCancel(ctx)
	leave := client.OccupyLane("queues", "deserted")
	queuedTexts(sending, t, client, "deserted", "a", "b")
	leave()
	<-arrived

	cancel()
	eventually(t, "the lane is idle", func() bool {
		_, lanes := client.WaitingSends()
		return lanes == 0
	})
}

func TestClosingFailsWaitingSendsWithoutEffect(t *testing.T) {
	ctx, client := connect(t)
	leave := client.OccupyLane("queues", "closing")
	results := queuedTexts(ctx, t, client, "closing", "a", "b")
	expect(t, client.Close())
	leave()

	for _, result := range results {
		err := <-result
		expect(t, err, coracle.ErrClosed)
		equal(t, coracle.EffectOf(err), coracle.EffectNone)
	}
}

func TestAResponseWithTooFewResultsConfirmsNoSend(t *testing.T) {
	ctx, client := connectWithBatches(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		fmt.Fprint(w, `{"items":[{"id":"1-0"}],"revision":1}`)
	})
	leave := client.OccupyLane("queues", "short")
	results := queuedTexts(ctx, t, client, "short", "a", "b")
	leave()

	for _, result := range results {
		err := <-result
		expect(t, err, coracle.ErrProtocol)
		equal(t, coracle.EffectOf(err), coracle.EffectUnknown)
	}
}

func TestABatchIsLimitedInBytes(t *testing.T) {
	var largest atomic.Int64
	ctx, client := connectWithBatches(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		largest.Store(max(largest.Load(), r.ContentLength))
		forward.ServeHTTP(w, r)
	})
	leave := client.OccupyLane("queues", "bulky")
	results := queuedTexts(ctx, t, client, "bulky", slices.Repeat([]string{strings.Repeat("x", 30_000)}, 10)...)
	leave()

	for _, result := range results {
		expect(t, <-result)
	}
	equal(t, largest.Load()/40_000, 6)
}

func TestSendsThatAnItemCannotExpressDoNotWaitForTheLane(t *testing.T) {
	ctx, client := connect(t)
	claim := must(client.Lock("alone").Acquire(ctx))
	traced := coracle.WithTraceparent(ctx, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	// A call that waited for its lane would use up its timeout.
	defer client.OccupyLane("queues", "alone")()
	defer client.OccupyLane("topics", "alone")()
	queue := client.Queue("alone")
	text := coracle.Text("m")

	must(queue.Send(traced, text))
	must(queue.Send(ctx, text, claim.Fence()))
	must(queue.Send(ctx, text, coracle.TTL(time.Hour)))
	must(queue.Send(ctx, text, coracle.DedupID("d"), coracle.Replace()))
	must(queue.Send(ctx, coracle.Bytes(make([]byte, 40_000))))
	must(client.Topic("alone").Publish(ctx, text, coracle.ExpectLastSeq(0)))
	for _, option := range []coracle.Option{coracle.Generation(1), coracle.InSession(claim.Session()), coracle.Wait(time.Second)} {
		expect(t, errorOf(queue.Send(ctx, text, option)), coracle.ErrQueueKindMismatch)
	}
	for _, contentType := range []string{"", "application/x-www-form-urlencoded; a=b", " text/plain; charset=utf-8"} {
		sent := must(queue.Send(ctx, coracle.Value{Bytes: text.Bytes, ContentType: contentType}))
		equal(t, must(queue.Message(ctx, sent.ID)).Value.ContentType, text.ContentType)
	}
	for _, contentType := range []string{"json", "a/b,c/d", "multipart/form-data", "a/" + strings.Repeat("b", 300)} {
		err := errorOf(queue.Send(ctx, coracle.Value{ContentType: contentType}))
		equal(t, coracle.EffectOf(err), coracle.EffectNone)
	}
}

func TestAHeaderHookSeesTheContextOfEachSend(t *testing.T) {
	type key struct{}
	var isSeen atomic.Bool
	hook := func(ctx context.Context, _ http.Header) { isSeen.CompareAndSwap(false, ctx.Value(key{}) != nil) }
	ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL}, InjectHeaders: hook})
	defer client.OccupyLane("queues", "hooked")()

	must(client.Queue("hooked").Send(context.WithValue(ctx, key{}, true), coracle.Text("m")))
	equal(t, isSeen.Load(), true)
}
