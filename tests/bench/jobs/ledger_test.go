package main

import (
	"strings"
	"testing"
	"time"
)

func TestTheLedgerDetectsWrongDeliveries(t *testing.T) {
	foreign := newLedger(256).issue(1, time.Now())[0]
	for name, test := range map[string]struct {
		deliver   func(a, b []byte) [][]byte
		violation string
	}{
		"reordered": {func(a, b []byte) [][]byte { return [][]byte{b, a} }, ""},
		"lost":      {func(a, _ []byte) [][]byte { return [][]byte{a} }, "missing"},
		"repeated":  {func(a, b []byte) [][]byte { return [][]byte{a, b, a} }, "twice"},
		"truncated": {func(a, b []byte) [][]byte { return [][]byte{a, b[:4]} }, "corrupted"},
		"changed":   {func(a, b []byte) [][]byte { b[len(b)-1]++; return [][]byte{a, b} }, "corrupted"},
		"foreign":   {func(a, b []byte) [][]byte { return [][]byte{a, b, foreign} }, "never sent"},
	} {
		l := newLedger(256)
		bodies := l.issue(2, time.Now())
		for _, body := range test.deliver(bodies[0], bodies[1]) {
			l.handle(body)
		}
		if err := l.verify(); (err == nil) != (test.violation == "") || err != nil && !strings.Contains(err.Error(), test.violation) {
			t.Errorf("%s: got %v, expected %q", name, err, test.violation)
		}
	}
}
