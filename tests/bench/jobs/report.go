package main

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
)

type series struct{ scenario, service string }

type results struct {
	rounds map[series][]round
	// versions and bytesPerMessage are indexed by service.
	versions        map[string]string
	bytesPerMessage map[string]float64
}

func newResults() *results {
	return &results{rounds: map[series][]round{}, versions: map[string]string{}, bytesPerMessage: map[string]float64{}}
}

// metric is one row for each scenario that it applies to.
type metric struct {
	title    string
	decimals int
	of       func(round) float64
	// best picks the better peer's value.
	best func([]float64) float64
}

var throughputMetrics = []metric{
	{"jobs per second", 0, func(r round) float64 { return r.jobsPerSecond }, slices.Max[[]float64]},
	{"server CPU per job, µs", 0, func(r round) float64 { return r.serverCPU }, slices.Min[[]float64]},
	{"client CPU per job, µs", 1, func(r round) float64 { return r.clientCPU }, slices.Min[[]float64]},
}

var latencyMetrics = []metric{
	{"p50 from send to handler, ms", 2, func(r round) float64 { return percentile(r.latencies, 50) }, slices.Min[[]float64]},
	{"p99 from send to handler, ms", 2, func(r round) float64 { return percentile(r.latencies, 99) }, slices.Min[[]float64]},
}

var memoryMetric = metric{title: "resident bytes per message and node", best: slices.Min[[]float64]}

// print writes a Markdown table.
func (r *results) print(out io.Writer, o *options) {
	fmt.Fprint(out, "| Scenario | Measurement |")
	for _, name := range o.services {
		fmt.Fprintf(out, " %s |", r.versions[name])
	}
	fmt.Fprintf(out, " Coracle ÷ better peer (min to max) |\n|---|---|%s\n", strings.Repeat("--:|", len(o.services)+1))
	for _, name := range o.scenarios {
		title, metrics := describe(o, o.scenario(name))
		for _, m := range metrics {
			fmt.Fprintf(out, "| %s | %s |", title, m.title)
			values := map[string][]float64{}
			for _, service := range o.services {
				if !o.scenario(name).includes(service) {
					fmt.Fprint(out, " – |")
					continue
				}
				values[service] = r.values(series{scenario: name, service: service}, m)
				fmt.Fprintf(out, " %.*f |", m.decimals, median(values[service]))
			}
			fmt.Fprintf(out, " %s |\n", m.ratio(values))
		}
	}
}

func describe(o *options, s scenario) (title string, _ []metric) {
	switch s.name {
	case "single":
		return fmt.Sprintf("Single sends, %d in flight", s.inFlight()), throughputMetrics
	case "rejections":
		return fmt.Sprintf("Single sends, with a rejected one every %v", rejectionInterval), throughputMetrics
	case "batch":
		return fmt.Sprintf("Batches of %d, %d in flight", s.batchSize, s.inFlight()), throughputMetrics
	case "stream", "subscription", "forwarding":
		return fmt.Sprintf("Publishes, %s, %d in flight", s.name, s.inFlight()), throughputMetrics
	case "latency":
		return fmt.Sprintf("%d jobs per second", s.rate), latencyMetrics
	}
	return fmt.Sprintf("%d waiting messages", o.waiting), []metric{memoryMetric}
}

func (r *results) values(key series, m metric) (values []float64) {
	if key.scenario == "memory" {
		return []float64{r.bytesPerMessage[key.service]}
	}
	for _, measured := range r.rounds[key] {
		values = append(values, m.of(measured))
	}
	return values
}

// ratio compares Coracle's value in each round with that of the round's better peer.
func (m metric) ratio(values map[string][]float64) string {
	var ratios []float64
	for number, own := range values["coracle"] {
		var peers []float64
		for service, rounds := range values {
			if service != "coracle" {
				peers = append(peers, rounds[number])
			}
		}
		if len(peers) == 0 || min(own, m.best(peers)) <= 0 {
			return "–"
		}
		ratios = append(ratios, own/m.best(peers))
	}
	switch len(ratios) {
	case 0:
		return "–"
	case 1:
		return fmt.Sprintf("%.2f", ratios[0])
	}
	return fmt.Sprintf("%.2f (%.2f to %.2f)", median(ratios), slices.Min(ratios), slices.Max(ratios))
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// percentile returns milliseconds, by the nearest rank.
func percentile(latencies []time.Duration, percent float64) float64 {
	rank := int(math.Ceil(float64(len(latencies)) * percent / 100))
	return slices.Sorted(slices.Values(latencies))[rank-1].Seconds() * 1000
}
