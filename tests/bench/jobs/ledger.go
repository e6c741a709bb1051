package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	idBytes = 8
	// noiseOffsets is how many different contents the jobs of a round can have, apart from their IDs.
	noiseOffsets = 16 << 20
)

// noise has the contents of all jobs. Generating them per job would take as long as sending them.
var noise = sync.OnceValue(func() []byte {
	random := make([]byte, 2*noiseOffsets)
	rand.NewChaCha8([32]byte{}).Read(random)
	return random
})

// ledger generates the jobs of one round, and checks that each reaches a handler once and unchanged.
type ledger struct {
	// firstID is random, so that a job of another round is unknown.
	firstID uint64
	started time.Time
	size    int
	noise   []byte

	mu sync.Mutex
	// jobs is indexed by a job's ID minus firstID.
	jobs      []job
	latencies []time.Duration
	// lastHandled counts from started.
	lastHandled time.Duration
	violation   error
}

type job struct {
	// sent counts from the ledger's start.
	sent      time.Duration
	isHandled bool
}

func newLedger(size int) *ledger {
	return &ledger{firstID: rand.Uint64(), noise: noise(), started: time.Now(), size: size}
}

// contentOf returns the bytes that follow a job's ID. Consecutive jobs share none, so that they cannot be compressed.
func (l *ledger) contentOf(id uint64) []byte {
	offset := id * uint64(l.size) % noiseOffsets
	return l.noise[offset:][:l.size-idBytes]
}

// issue returns the bodies of new jobs, whose latency counts from sent.
func (l *ledger) issue(count int, sent time.Time) [][]byte {
	l.mu.Lock()
	first := l.firstID + uint64(len(l.jobs))
	for range count {
		l.jobs = append(l.jobs, job{sent: sent.Sub(l.started)})
	}
	l.mu.Unlock()
	bodies := make([][]byte, count)
	for i := range bodies {
		id := first + uint64(i)
		bodies[i] = slices.Concat(binary.LittleEndian.AppendUint64(nil, id), l.contentOf(id))
	}
	return bodies
}

func (l *ledger) handle(body []byte) {
	now := time.Since(l.started)
	var id uint64
	isIntact := len(body) == l.size
	if isIntact {
		id = binary.LittleEndian.Uint64(body)
		isIntact = bytes.Equal(body[idBytes:], l.contentOf(id))
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	switch index := id - l.firstID; {
	case index >= uint64(len(l.jobs)) || !isIntact:
		l.violation = fmt.Errorf("a job is corrupted or was never sent body=%.64x", body)
	case l.jobs[index].isHandled:
		l.violation = fmt.Errorf("a job was delivered twice index=%d", index)
	default:
		l.jobs[index].isHandled = true
		l.latencies = append(l.latencies, now-l.jobs[index].sent)
		l.lastHandled = max(l.lastHandled, now)
	}
}

func (l *ledger) counts() (issued, handled int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.jobs), len(l.latencies)
}

func (l *ledger) backlog() int {
	issued, handled := l.counts()
	return issued - handled
}

// verify returns an error unless every job has been handled correctly.
func (l *ledger) verify() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.violation == nil && len(l.latencies) < len(l.jobs) {
		return fmt.Errorf("jobs are missing sent=%d handled=%d", len(l.jobs), len(l.latencies))
	}
	return l.violation
}
