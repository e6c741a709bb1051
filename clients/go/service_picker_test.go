package coracle

import (
	"fmt"
	"maps"
	"testing"

	"coracle.invalid/client/api"
)

func TestPicksStayProportionalThroughChangesAndExclusions(t *testing.T) {
	var p picker
	check := func(want map[string]int, exclude ...string) {
		t.Helper()
		got := map[string]int{}
		for _, count := range want {
			for range count {
				got[p.pick(exclude).ID]++
				p.put(&api.Instance{ID: "a", Weight: 1})
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	for id, weight := range map[string]int64{"a": 1, "b": 3, "idle": 0} {
		p.put(&api.Instance{ID: id, Weight: weight})
	}
	check(map[string]int{"a": 100, "b": 300})
	check(map[string]int{"a": 100}, "b")
	check(map[string]int{"a": 100, "b": 300})
	if p.pick([]string{"a", "b"}) != nil {
		t.Fatal("an excluded instance was picked")
	}
	p.remove("b")
	check(map[string]int{"a": 10})
}

func TestFirstPicksFollowTheWeights(t *testing.T) {
	counts := map[string]int{}
	for range 8000 {
		var p picker
		p.put(&api.Instance{ID: "a", Weight: 1})
		p.put(&api.Instance{ID: "b", Weight: 3})
		counts[p.pick(nil).ID]++
	}

	if counts["a"] < 1750 || counts["a"] > 2250 {
		t.Fatalf("got %v", counts)
	}
}

func TestPicksWithExclusionsDoNotSkewTheRotation(t *testing.T) {
	var p picker
	p.put(&api.Instance{ID: "a", Weight: 1})
	p.put(&api.Instance{ID: "b", Weight: 1})

	counts := map[string]int{}
	for range 100 {
		counts[p.pick(nil).ID]++
		p.pick([]string{"a"})
	}

	if counts["a"] != 50 {
		t.Fatalf("got %v", counts)
	}
}

func BenchmarkPickAmong1000(b *testing.B) {
	var p picker
	for i := range 1000 {
		p.put(&api.Instance{ID: fmt.Sprint(i), Weight: 100})
	}
	for b.Loop() {
		p.pick(nil)
	}
}
