package coracle_test

import (
	"context"
	"fmt"
	"reflect"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestKeysCanBeAnyBytes(t *testing.T) {
	ctx, client := connect(t)
	kv, key := client.KV(), "bytes/\xff\x00/"
	mirror := must(kv.Mirror(ctx, "bytes/\xff"))
	equal(t, must(kv.Put(ctx, key, coracle.Bytes(nil), coracle.IfAbsent())).Key, key)
	result := must(client.Txn().If(coracle.KeyValue(key, api.ComparisonEqual, coracle.Bytes(nil))).Put(key, coracle.Text("2")).Commit(ctx))
	equal(t, result.Succeeded, true)
	eventually(t, "the mirror equals the store", func() bool {
		mirrored, _ := mirror.Get(key)
		return fmt.Sprint(mirrored) == fmt.Sprint(*must(kv.Get(ctx, key)))
	})
	equal(t, must(kv.Delete(ctx, key, coracle.ReturnPrevious())).Previous.Value.String(), "2")
	expect(t, errorOf(kv.Get(ctx, key)), coracle.ErrKeyNotFound)
}

func TestAListHasAllPages(t *testing.T) {
	ctx, client := connect(t)
	const keys = 1100
	for start := 0; start < keys; start += 100 {
		txn := client.Txn()
		for n := range 100 {
			txn.Put(fmt.Sprintf("pages/%04d", start+n), coracle.Text("v"))
		}
		must(txn.Commit(ctx))
	}
	left := keys
	for entry, err := range client.KV().List(ctx, coracle.Prefix("pages/"), coracle.Descending(), coracle.KeysOnly()) {
		left--
		equal(t, must(entry, err).Key, fmt.Sprintf("pages/%04d", left))
		equal(t, entry.Value.Bytes == nil, true)
	}
	equal(t, left, 0)
	expect(t, errorOf(client.KV().DeletePrefix(ctx, "")), coracle.ErrInvalidArgument)
	equal(t, must(client.KV().DeletePrefix(ctx, "pages/")).Deleted, keys)
}

func TestAWatchEndsWithItsContext(t *testing.T) {
	ctx, client := connect(t)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	key := must(client.KV().Append(ctx, "watched/", coracle.Text("1"), coracle.TTL(time.Hour))).Key
	var last error
	for update, err := range client.KV().Watch(ctx, coracle.Key(key)) {
		if last = err; update.Type == coracle.UpdateSnapshot {
			equal(t, update.Items[0].Key, key)
			cancel()
		}
	}
	expect(t, last, context.Canceled)
}

func TestATransactionTakesEveryConditionAndOperation(t *testing.T) {
	ctx, client := connect(t)
	session := must(client.Session(ctx, time.Minute, coracle.SessionName("txn"), coracle.LockDelay(time.Second), coracle.KeepKeysOnExpiry()))
	must(client.Counter("txn").Set(ctx, 40))
	txn := client.Txn().
		If(coracle.CounterValue("txn", api.ComparisonLess, 41), coracle.SessionAlive(session.ID()), coracle.KeyAbsent("txn/a")).
		Put("txn/a", coracle.Text("1"), coracle.InSession(session)).Delete("txn/b").DeletePrefix("txn/c/").
		Add("txn", 1, coracle.Max(41)).
		Send("txn", coracle.Text("m"), coracle.Header("Ä", "ö"), coracle.Delay(time.Second), coracle.TTL(time.Hour), coracle.MessageGroup("g")).
		Publish("txn", coracle.Text("m"), coracle.MessageKey("k")).
		Else().Get("txn/a")
	equal(t, must(txn.Commit(ctx)).Succeeded, true)
	equal(t, must(txn.Commit(ctx)).Results[0].Entry.Session, session.ID())
	equal(t, must(client.Counter("txn").Get(ctx)).Value, 41)

	topic := client.Topic("txn")
	must(topic.Publish(ctx, coracle.Text("2"), coracle.Header("city", "é"), coracle.ExpectLastSeq(1)))
	must(topic.PublishAll(ctx, []coracle.Message{{Value: coracle.Text("3")}}))
	var seen []string
	for update, err := range topic.Subscribe(ctx, coracle.FromTime(time.Now().Add(-time.Hour))) {
		if must(update, err).Type == coracle.UpdateSynced {
			break
		}
		for _, message := range update.Messages {
			seen = append(seen, message.Value.String()+message.Key+message.Headers["city"])
		}
	}
	equal(t, fmt.Sprint(seen), "[mk 2é 3]")
}

func TestADeadlineCanBeSetKeptChangedAndRemoved(t *testing.T) {
	ctx, client := connect(t)
	kv, value, date := client.KV(), coracle.Text("v"), time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
	deadline := func(key string) int64 { return must(kv.Get(ctx, key)).ExpiresAt.UnixMilli() }
	first := must(kv.Put(ctx, "deadline/a", value, coracle.ExpiresIn(time.Hour))).ExpiresAt.UnixMilli()
	must(kv.Put(ctx, "deadline/a", value, coracle.KeepExpiry()))
	equal(t, first > 0 && deadline("deadline/a") == first, true)
	must(kv.Expire(ctx, "deadline/a", coracle.ExpiresAt(date.Add(-time.Microsecond))))
	txn := client.Txn().Put("deadline/a", value, coracle.KeepExpiry()).Put("deadline/b", value, coracle.ExpiresAt(date))
	must(txn.Put("deadline/c", value, coracle.ExpiresIn(2*time.Hour)).Commit(ctx))
	appended := must(kv.Append(ctx, "deadline/log/", value, coracle.ExpiresAt(date)))
	for _, key := range []string{"deadline/a", "deadline/b", appended.Key} {
		equal(t, deadline(key), date.UnixMilli())
	}
	equal(t, deadline("deadline/c") > first, true)
	must(kv.Persist(ctx, "deadline/a"))
	entry := must(kv.Get(ctx, "deadline/a"))
	equal(t, entry.ExpiresAt.IsZero() && entry.Value.String() == "v", true)
	expect(t, errorOf(kv.Persist(ctx, "deadline/missing")), coracle.ErrKeyNotFound)
	expect(t, errorOf(kv.Expire(ctx, "deadline/a", coracle.TTL(time.Hour))), coracle.ErrInvalid)
	expect(t, errorOf(kv.Expire(ctx, "deadline/a", nil)), coracle.ErrInvalid)
}

func TestWatchesAndMirrorsReportADeadline(t *testing.T) {
	ctx, client := connect(t)
	kv := client.KV()
	mirror := must(kv.Mirror(ctx, "expiring/"))
	put := must(kv.Put(ctx, "expiring/a", coracle.Text("v"), coracle.ExpiresIn(time.Hour)))
	eventually(t, "the mirror has the deadline", func() bool {
		entry, _ := mirror.Get("expiring/a")
		return entry.ExpiresAt.Equal(put.ExpiresAt)
	})
	put = must(kv.Expire(ctx, "expiring/a", coracle.ExpiresIn(time.Second)))
	for update, err := range kv.Watch(ctx, coracle.Key("expiring/a"), coracle.After(put.Revision)) {
		if events := must(update, err).Events; len(events) > 0 {
			equal(t, fmt.Sprint(events[0].Op, " ", events[0].Cause), "delete expired")
			break
		}
	}
}

func TestDeadlineAppliesIfThereIsNoneToKeep(t *testing.T) {
	ctx, client := connect(t)
	date := time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)
	value := coracle.Text("x")
	must(client.KV().Put(ctx, "fallback", value, coracle.KeepExpiry(), coracle.ExpiresAt(date)))
	must(client.Txn().Put("fallback", value, coracle.KeepExpiry(), coracle.ExpiresIn(time.Hour)).Commit(ctx))
	equal(t, must(client.KV().Get(ctx, "fallback")).ExpiresAt.Unix(), date.Unix())
}

func TestGetReturnsTheSameEntryAsAList(t *testing.T) {
	ctx, client := connect(t)
	kv := client.KV()
	session := must(client.Session(ctx, 0))
	must(kv.Put(ctx, "raw/empty", coracle.Value{}))
	must(kv.Put(ctx, "raw/page", coracle.Value{Bytes: []byte("<html>"), ContentType: "text/html"}, coracle.InSession(session)))
	must(kv.Put(ctx, "raw/json", coracle.Value{Bytes: []byte("{ }"), ContentType: "application/json"}))
	must(kv.Put(ctx, "raw/\xff", coracle.Text("first")))
	must(kv.Put(ctx, "raw/\xff", coracle.Value{Bytes: []byte{0xff}}, coracle.ExpiresIn(time.Hour)))

	for listed, err := range kv.List(ctx, coracle.Prefix("raw/")) {
		expect(t, err)
		if got := must(kv.Get(ctx, listed.Key)); !reflect.DeepEqual(*got, listed) {
			t.Errorf("got %+v, want %+v", *got, listed)
		}
	}
}
