package same

import (
	"slices"

	"coracle/tests/etcd/nodes"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// watches are the watches of a random run. Over gRPC they share one stream, and over JSON each has its own.
//
// The batching of events depends on timing, so a watch's events are compared as one list. Responses are checked only
// for what clients rely on: no revision is split, and no header or progress notification contradicts the events.
type watches struct {
	p      *pair
	shared *streams
	live   []*watch
	events int
}

type watch struct {
	request *pb.WatchCreateRequest
	on      *streams
	id      int64
	events  [2][]any
	// through is the revision covered by events or progress so far, and newest is the revision of the last event.
	through, newest [2]int64
}

// until reads one server's stream until a response is neither an event nor progress, or until enough returns true.
func (w *watches) until(s *streams, side int, enough func() bool) reply {
	for enough == nil || !enough() {
		if a := s.next(side); !w.record(s, side, a) {
			if enough != nil {
				w.p.t.Fatalf("%s says without being asked: %s", names[side], a)
			}
			return a
		}
	}
	return nil
}

func (w *watches) record(s *streams, side int, a reply) bool {
	if a.is("created") || a.is("canceled") || a["header"] == nil {
		return false
	}
	id, events, header := a.number("watch_id"), a.list("events"), a.number("header.revision")
	known := false
	for _, one := range w.live {
		if one.on != s || (one.id != id && id != -1) {
			continue
		}
		known = true
		if len(events) == 0 {
			one.through[side] = max(one.through[side], header)
			continue
		}
		first, last := events[0].number("kv.mod_revision"), events[len(events)-1].number("kv.mod_revision")
		// etcd may send the response to a create before an earlier progress notification.
		if side == 1 && !nodes.SubjectIsEtcd() && (first <= one.through[side] || header < last) {
			w.p.t.Errorf("all up to %d was told to %v, and now comes %s", one.through[side], one.request, a)
		}
		for _, event := range events {
			one.events[side] = append(one.events[side], map[string]any(event))
		}
		one.through[side], one.newest[side] = last, last
	}
	if !known && len(events) > 0 {
		w.p.t.Errorf("%s tells events of a watch that is not there: %s", names[side], a)
	}
	return true
}

func (w *watches) control(s *streams, request *pb.WatchRequest) reply {
	replies := [2]reply{w.until(s, 0, nil), w.until(s, 1, nil)}
	if !w.p.compare("Watch", request, replies) && replies[0]["watch_id"] != replies[1]["watch_id"] {
		w.p.t.FailNow()
	}
	return replies[0]
}

func (w *watches) create(request *pb.WatchCreateRequest) {
	s := w.shared
	if s == nil {
		s = w.p.open(create(request))
	} else {
		s.send(create(request))
	}
	if w.p.isGRPC() {
		w.shared = s
	}
	created := w.control(s, create(request))
	one := &watch{request: request, on: s, id: created.number("watch_id")}
	switch {
	case created.is("canceled"):
		if s != w.shared {
			s.close()
		}
	case request.StartRevision > 0 && request.StartRevision < w.p.compacted:
		w.control(s, create(request))
		// etcd keeps the watch ID in use, and sends no progress, until the watch is cancelled.
		w.cancel(one)
	default:
		w.live = append(w.live, one)
	}
}

func (w *watches) cancel(one *watch) {
	if one.on == w.shared {
		one.on.send(cancel(one.id))
		w.control(one.on, cancel(one.id))
	} else {
		one.on.close()
	}
	w.live = slices.DeleteFunc(w.live, func(other *watch) bool { return other == one })
}

func (w *watches) requestProgress() {
	if w.shared != nil {
		w.shared.send(progress())
	}
}

// settle makes a change that every watch must report, and compares all events before it.
func (w *watches) settle() {
	marks := map[*watch]int64{}
	for _, one := range w.live {
		key := string(one.request.Key)
		if key == "" {
			key = string(zero)
		}
		for w.p.same(put(key, "mark")); w.p.revision < one.request.StartRevision; {
			w.p.same(put(key, "mark"))
		}
		if slices.Contains(one.request.Filters, pb.WatchCreateRequest_NOPUT) {
			w.p.same(remove(key, ""))
		}
		marks[one] = w.p.revision
	}
	for side := range 2 {
		for _, one := range w.live {
			w.until(one.on, side, func() bool { return one.newest[side] >= marks[one] })
		}
	}
	for _, one := range w.live {
		// Events after the marker are kept for the next comparison.
		var told [2]reply
		for side, events := range one.events {
			count := len(events)
			for count > 0 && reply(events[count-1].(map[string]any)).number("kv.mod_revision") > marks[one] {
				count--
			}
			told[side], one.events[side] = reply{"events": events[:count]}, events[count:]
			w.events += count * side
		}
		w.p.compare("Watch", create(one.request), told)
	}
	w.progressReachesNow()
}

func (w *watches) progressReachesNow() {
	if w.shared == nil || len(w.live) == 0 {
		return
	}
	w.requestProgress()
	for side := range 2 {
		w.until(w.shared, side, func() bool {
			return !slices.ContainsFunc(w.live, func(one *watch) bool { return one.through[side] < w.p.revision })
		})
	}
}
