package coracle_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
)

func TestAllLocksOfAClientShareOneLossChannel(t *testing.T) {
	var reads atomic.Int64
	ctx, client := connectTo(t, coracle.Config{URLs: []string{intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == "GET" && r.URL.Path != "/livez" {
			reads.Add(1)
			defer reads.Add(-1)
		}
		forward.ServeHTTP(w, r)
	})}})
	// More than a frame can name. No renewal is due during the test.
	claims := make([]*coracle.Claim, 120)
	for i := range claims {
		claims[i] = must(client.Lock(fmt.Sprint("channel-", i)).Acquire(ctx, coracle.TTL(time.Hour)))
		claims[i].Context()
	}
	for _, i := range []int{0, 119} {
		must(node.Client.API().LocksDelete(ctx, fmt.Sprint("channel-", i), nil))
		eventually(t, "the loss is reported", func() bool { return claims[i].Check() != nil })
	}
	eventually(t, "one read is open", func() bool { return reads.Load() == 1 })
	expect(t, claims[1].Check())
}

func TestALossBeforeTheChannelOpensIsReported(t *testing.T) {
	ctx, client := connect(t)
	claim := must(client.Lock("broken-early").Acquire(ctx, coracle.TTL(time.Hour)))
	must(node.Client.API().LocksDelete(ctx, "broken-early", nil))
	eventually(t, "the loss is reported", func() bool { return claim.Context().Err() != nil })
}

func TestASessionIsNamedAfterProgramAndHost(t *testing.T) {
	ctx, client := connect(t)
	must(client.Lock("secret").Acquire(ctx))
	unnamed := must(client.Session(ctx, 0))
	own := must(client.Session(ctx, 0, coracle.SessionName("own")))

	generated := fmt.Sprintf(".test@%s/%d", must(os.Hostname()), os.Getpid())
	for id, want := range map[string]string{unnamed.ID(): generated, own.ID(): "own"} {
		if name := must(client.API().SessionsGet(ctx, id, nil)).Name; !strings.HasSuffix(name, want) {
			t.Errorf("the name %q does not end with %q", name, want)
		}
	}
	if owner := must(client.Lock("secret").Get(ctx)).Holders[0].Owner; !strings.HasSuffix(owner, generated) {
		t.Errorf("the owner %q does not end with %q", owner, generated)
	}
}
