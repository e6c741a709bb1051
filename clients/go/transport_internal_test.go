package coracle

import (
	"testing"
	"time"
)

func TestTheClientDoesNotAlternateBetweenClustersBehindOneURL(t *testing.T) {
	first, second := cluster{id: "1", incarnation: "1"}, cluster{id: "1", incarnation: "2"}
	restored, joining := cluster{id: "2", incarnation: "3", epoch: 7}, cluster{id: "2"}
	a, start := affinity{sightings: make([]sighting, 1)}, time.Now()
	for _, step := range []struct {
		second time.Duration
		seen   cluster
		want   bool
	}{
		{0, first, true}, {1, second, true}, {2, first, false}, {6, second, true}, {8, first, false}, {13, first, true},
		{14, restored, true}, {15, joining, true}, {16, first, false}, {75, first, false}, {76, first, true},
	} {
		if got, _ := a.observe(&route{}, step.seen, start.Add(step.second*time.Second)); got != step.want {
			t.Fatalf("at second %d, accepting %+v is %v", step.second, step.seen, got)
		}
	}
}
