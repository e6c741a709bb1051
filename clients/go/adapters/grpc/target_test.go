package coraclegrpc_test

import (
	"net/url"
	"strings"
	"testing"

	"coracle.invalid/client/api"
	"coracle.invalid/client/coracletest"
)

func TestATargetSelectsInstancesAndTheirPort(t *testing.T) {
	client := coracletest.Start(t).Client
	a, b, c := serve(t, "a"), serve(t, "b"), serve(t, "c")
	a.Tags, a.Zone = []string{"blue", "fast"}, "east"
	b.Tags, b.Version, b.Meta = []string{"blue"}, "2", map[string]string{"team": "Größe & Co"}
	c.Ports = map[string]int64{"admin": int64(serve(t, "c-admin").Port)}
	register(t, client, a)
	register(t, client, b)
	register(t, client, c)
	for query, want := range map[string]string{
		"":                  "a b c",
		"tag=blue":          "a b",
		"tag=blue&tag=fast": "a",
		"zone=east":         "a",
		"version=2":         "b",
		"port=admin":        "c-admin",
		"meta.team=" + url.QueryEscape("Größe & Co"): "b",
	} {
		awaitServers(t, dial(t, client, "coracle:///web?"+query, roundRobin), strings.Fields(want)...)
	}
	errorLog.await(t, `is left out, because it has no port named "admin"`)
}

func TestAServiceNameCanBeAnyText(t *testing.T) {
	client := coracletest.Start(t).Client
	const name = "Büro/web 1?"
	must(client.Service(name).Register(t.Context(), serve(t, "a")))
	awaitServers(t, dial(t, client, "coracle:///"+url.PathEscape(name)), "a")
}

func TestAnInstanceWithoutWeightOrPortGetsNoCalls(t *testing.T) {
	client := coracletest.Start(t).Client
	a := register(t, client, serve(t, "a"))
	b := register(t, client, serve(t, "b"))
	conn := dial(t, client, "coracle:///web", roundRobin)
	awaitServers(t, conn, "a", "b")
	a.SetWeight(0)
	awaitServers(t, conn, "b")

	check(t, b.Deregister(t.Context()))
	must(client.API().ServicesInstancesPut(t.Context(), "web", "c", api.Registration{Address: "127.0.0.1"}, nil))
	awaitUnavailable(t, dial(t, client, "coracle:///web"), `"c" is left out, because it has no main port`)
}

func TestAWrongTargetFailsWithItsCause(t *testing.T) {
	client := coracletest.Start(t).Client
	register(t, client, serve(t, "a"))
	for target, cause := range map[string]string{
		"coracle://web":                "three slashes",
		"coracle://node/web":           "three slashes",
		"coracle:///":                  "coracle:///SERVICE",
		"coracle:///web#1":             "coracle:///SERVICE",
		"coracle:///web?zones=east":    `"zones" is unknown`,
		"coracle:///web?meta.=1":       `"meta." is unknown`,
		"coracle:///web?zone=":         `"zone" has no value`,
		"coracle:///web?zone=a&zone=b": `"zone" is repeated`,
		"coracle:///web?tag=a;tag=b":   "semicolon",
	} {
		awaitUnavailable(t, dial(t, client, target, roundRobin), cause)
	}
	awaitUnavailable(t, dial(t, nil, "coracle:///web"), "NewBuilder is nil")
}
