package coracle_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

func collect[T any](items iter.Seq2[T, error]) (all []T) {
	for item, err := range items {
		all = append(all, must(item, err))
	}
	return all
}

func TestSummaryChangesHistoryAndKeyFilters(t *testing.T) {
	ctx, client := connect(t)
	kv, prefix := client.KV(), coracle.Prefix("activity/")
	start := must(kv.Put(ctx, "activity/Alpha", coracle.Text("12345"))).Revision
	must(kv.Put(ctx, "activity/beta", coracle.Text("1")))
	equal(t, len(collect(kv.List(ctx, prefix, coracle.Contains("ALP")))), 1)
	equal(t, must(kv.Count(ctx, prefix, coracle.Contains("ALP"))), 1)
	events := collect(client.History(ctx, coracle.Families("kv"), prefix, coracle.Ops("put")))
	equal(t, fmt.Sprint(len(events), events[0].Size, events[1].Size), "2 1 5")
	for update, err := range client.Changes(ctx, prefix, coracle.After(start), coracle.Interval(50*time.Millisecond)) {
		if must(update, err).Type == coracle.UpdateChanged {
			equal(t, fmt.Sprint(update.Changes[0].Names), "[activity/beta]")
			break
		}
	}
	for update, err := range client.WatchSummary(ctx) {
		if must(update, err).Type == coracle.UpdateSummary {
			equal(t, update.Summary.ClusterID, must(client.Summary(ctx)).ClusterID)
			break
		}
	}
}

func TestChangesResumeAfterAGapAndPartialCountsAreAdded(t *testing.T) {
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintln(w, map[string]string{
			"1":    `{"type":"gap","from":1,"to":7}`,
			"7":    `{"type":"changed","revision":9,"changes":[]}`,
			"9":    `{"count":2,"next_cursor":"more"}`,
			"more": `{"count":3}`,
		}[r.FormValue("after")+r.FormValue("revision")+r.FormValue("cursor")])
	})
	ctx, client := connectTo(t, coracle.Config{URLs: []string{url}})
	for update, err := range client.Changes(ctx, coracle.After(1)) {
		if must(update, err).Type == coracle.UpdateChanged {
			break
		}
	}
	equal(t, must(client.KV().Count(ctx, coracle.Contains("a"), coracle.AtRevision(9))), 5)
}

func TestMessageSearchAndRedriveByID(t *testing.T) {
	ctx, client := connect(t)
	queue, dead := client.Queue("searched"), coracle.InState("dead")
	must(queue.SendAll(ctx, []coracle.Message{{Value: coracle.Text("to Ann")}, {Value: coracle.Text("to Bob")}}))
	working, stop := context.WithCancel(ctx)
	defer stop()
	done := background(func() error {
		return queue.Work(working, func(context.Context, *coracle.Job) error {
			return coracle.Permanent(errors.New("bounced"))
		}, coracle.Owner("mailer"))
	})
	eventually(t, "both messages are dead", func() bool { return len(collect(queue.Messages(ctx, dead))) == 2 })
	stop()
	expect(t, <-done)
	equal(t, collect(client.History(ctx, coracle.ObjectName("searched"), coracle.Ops("received")))[0].Owner, "mailer")
	found := collect(queue.Messages(ctx, dead, coracle.Contains("BOB"), coracle.Preview(2)))
	equal(t, fmt.Sprint(len(found), found[0].Value, found[0].Truncated), "1 to true")
	expect(t, errorOf(queue.RedriveIDs(ctx, nil)), coracle.ErrInvalid)
	ids := []string{found[0].ID}
	equal(t, must(queue.RedriveIDs(ctx, ids)).Count, 1)
	equal(t, must(queue.RedriveIDs(ctx, ids)).Skipped[0].ID, ids[0])
}

func TestMaxTokenProtectsALaterHolder(t *testing.T) {
	ctx, client := connect(t)
	lock := client.Lock("max-token")
	token := must(lock.Acquire(ctx)).Token()
	var problem *coracle.ProblemError
	equal(t, errors.As(lock.Break(ctx, "stuck", coracle.MaxToken(token-1)), &problem), true)
	equal(t, problem.Status, 412)
	expect(t, lock.Break(ctx, "stuck", coracle.MaxToken(token)))
}
