package coracle_test

import (
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
)

func TestAMemberIgnoresARemovalBeforeItsJoin(t *testing.T) {
	ctx, admin := connect(t)
	var renewals atomic.Int64
	url := intercept(t, func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if r.Method == http.MethodPut {
			params := &api.GroupsMembersPutParams{Session: r.URL.Query().Get("session")}
			must(admin.API().GroupsMembersPut(ctx, "undone", "m", coracle.Text(""), params))
			must(admin.API().GroupsMembersDelete(ctx, "undone", "m", nil))
		} else if r.URL.Path == "/v1/renewals" {
			renewals.Add(1)
		}
		forward.ServeHTTP(w, r)
	})
	_, client := connectTo(t, coracle.Config{URLs: []string{url}})
	member := must(client.Group("undone").Join(ctx, "m", coracle.Text(""), coracle.TTL(3*time.Second)))
	eventually(t, "two renewals", func() bool { return renewals.Load() >= 2 || member.Err() != nil })
	expect(t, member.Err())
	must(admin.API().GroupsMembersDelete(ctx, "undone", "m", nil))
	eventually(t, "the removal is noticed", func() bool { return member.Err() != nil })
}
