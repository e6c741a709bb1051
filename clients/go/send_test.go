package coracle_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

// queued starts a call, and returns once it waits in its outbox.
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

// connectWithShared returns a client whose shared requests go to handle. Its other requests go to the node.
func connectWithShared(t *testing.T, handle func(http.ResponseWriter, *http.Request, http.Handler)) (context.Context, *coracle.Client) {
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/combined") {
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

	leave := client.OccupyOutbox("queues", "combined")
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

	equal(t, sent[1].ID, sent[0].ID)
	equal(t, sent[1].Duplicate, true)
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

func TestEachPublishGetsItsOwnSeqWhenResponsesAreLost(t *testing.T) {
	const publishers = 40
	const each = 20
	var batches atomic.Int64
	ctx, client := connectWithShared(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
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
	eventually(t, "the outbox is removed", func() bool {
		_, outboxes := client.WaitingSends()
		return outboxes == 0
	})
}

func TestAFencedSendIsRepeatedAloneAfterALostResponse(t *testing.T) {
	ctx, client := connectWithShared(t, func(_ http.ResponseWriter, r *http.Request, forward http.Handler) {
		forward.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	})
	claim := must(client.Lock("fenced-send").Acquire(ctx))
	value := coracle.Value{Bytes: []byte("m"), ContentType: " text/plain "}
	send := func() error {
		return errorOf(client.Queue("fenced").Send(ctx, value, claim.Fence(), coracle.TTL(time.Hour), coracle.Header("a", "b")))
	}

	leave := client.OccupyOutbox("queues", "fenced")
	results := []<-chan error{queued(t, client, send), queued(t, client, send)}
	leave()

	for _, result := range results {
		expect(t, <-result)
	}
	equal(t, storedTexts(ctx, "fenced"), "m m")
}

func TestRetriesShareRequests(t *testing.T) {
	var shared atomic.Int64
	ctx, client := connectWithShared(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if shared.Add(1) == 1 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		forward.ServeHTTP(w, r)
	})

	// A full request leaves although the outbox is occupied.
	leave := client.OccupyOutbox("queues", "retried")
	var results []<-chan error
	for range 100 {
		results = append(results, background(func() error { return errorOf(client.Queue("retried").Send(ctx, coracle.Text("m"))) }))
	}

	// The retries arrive one by one, and the end of the first request can take the earliest along.
	eventually(t, "retries wait together, or have left together", func() bool {
		requests := shared.Load()
		waiting, _ := client.WaitingSends()
		return requests > 1 || (requests == 1 && waiting > 1)
	})
	leave()
	for _, result := range results {
		expect(t, <-result)
	}

	equal(t, shared.Load() > 1, true)
	equal(t, must(client.Queue("retried").Get(ctx)).Ready, 100)
}

func TestABurstHasABoundedNumberOfRequestsInFlight(t *testing.T) {
	const inFlight = 4 + 12*100
	const waiting = 250
	proceed := make(chan struct{})
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == http.MethodPost {
			<-proceed
		}
		forward.ServeHTTP(w, r)
	})
	release := sync.OnceFunc(func() { close(proceed) })
	defer release()
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}, Timeout: 2 * patience})

	var results []<-chan error
	for range inFlight + waiting {
		results = append(results, background(func() error { return errorOf(client.Queue("burst").Send(ctx, coracle.Text("m"))) }))
	}
	eventually(t, "more than a full request waits", func() bool {
		calls, _ := client.WaitingSends()
		return calls >= waiting
	})
	release()

	for _, result := range results {
		expect(t, <-result)
	}
	equal(t, must(client.Queue("burst").Get(ctx)).Ready, inFlight+waiting)
}

func TestCancelingASendAffectsNoOther(t *testing.T) {
	arrived := make(chan struct{}, 10)
	proceed := make(chan struct{})
	ctx, client := connectWithShared(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		arrived <- struct{}{}
		<-proceed
		forward.ServeHTTP(w, r)
	})
	early, cancelEarly := context.WithCancel(ctx)
	late, cancelLate := context.WithCancel(ctx)
	buffer := []byte("late")

	leave := client.OccupyOutbox("queues", "canceled")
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

func TestAWaitingSendEndsWithItsTimeout(t *testing.T) {
	ctx, client := connectTo(t, coracle.Config{URLs: []string{node.URL}, Timeout: 100 * time.Millisecond})
	defer client.OccupyOutbox("queues", "timed-out")()

	err := errorOf(client.Queue("timed-out").Send(ctx, coracle.Text("m")))
	expect(t, err, coracle.ErrUnreachable)
	equal(t, coracle.EffectOf(err), coracle.EffectNone)
}

func TestClosingFailsWaitingSendsWithoutEffect(t *testing.T) {
	ctx, client := connect(t)
	defer client.OccupyOutbox("queues", "closing")()
	results := queuedTexts(ctx, t, client, "closing", "a", "b")
	expect(t, client.Close())

	for _, result := range results {
		err := <-result
		expect(t, err, coracle.ErrClosed)
		equal(t, coracle.EffectOf(err), coracle.EffectNone)
	}
}

func TestAnUnauthenticatedResultIsRepeatedAlone(t *testing.T) {
	ctx, client := connectWithShared(t, func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		const result = `{"status":401,"body":{"code":"unauthenticated","retry":"never","effect":"none"}}`
		fmt.Fprintf(w, `{"results":[%s,%s]}`, result, result)
	})
	leave := client.OccupyOutbox("queues", "expired-token")
	results := queuedTexts(ctx, t, client, "expired-token", "a", "b")
	leave()

	for _, result := range results {
		expect(t, <-result)
	}
}

func TestLargeAndWaitingSendsTravelAlone(t *testing.T) {
	ctx, client := connect(t)
	// A call that waited in the outbox would use up its timeout.
	defer client.OccupyOutbox("queues", "alone")()
	queue := client.Queue("alone")

	must(queue.Send(ctx, coracle.Bytes(make([]byte, 40_000))))
	must(queue.Send(ctx, coracle.Text("m"), coracle.Header("Upper", "case")))
	expect(t, errorOf(queue.Send(ctx, coracle.Text("m"), coracle.Wait(time.Second))), coracle.ErrQueueKindMismatch)
}

func TestAHeaderHookSeesTheContextOfEachSend(t *testing.T) {
	type key struct{}
	hook := func(ctx context.Context, header http.Header) {
		if field, ok := ctx.Value(key{}).([2]string); ok {
			header.Set(field[0], field[1])
		}
	}
	shared := make(chan string, 1)
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/combined") {
			shared <- r.Header.Get("Baggage") + "|" + string(must(io.ReadAll(r.Body)))
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(w, r)
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}, InjectHeaders: hook})
	with := func(name, value string) context.Context { return context.WithValue(ctx, key{}, [2]string{name, value}) }

	leave := client.OccupyOutbox("queues", "hooked")
	// A header that may be meant for a proxy needs a request of its own.
	must(client.Queue("hooked").Send(with("X-Tenant", "t"), coracle.Text("m")))
	first := queuedTexts(with("Baggage", "a=1"), t, client, "hooked", "a")[0]
	second := queuedTexts(with("Baggage", "b=2"), t, client, "hooked", "b")[0]
	leave()

	expect(t, <-first)
	expect(t, <-second)
	equal(t, regexp.MustCompile(`^\|.*"baggage":"a=1".*"baggage":"b=2"`).MatchString(<-shared), true)
}
