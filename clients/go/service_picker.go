package coracle

import (
	"cmp"
	"container/heap"
	"math/rand/v2"
	"slices"

	"coracle.invalid/client/api"
)

// picker chooses among instances without scanning them. An instance with the share w has a turn every 1/w of a virtual
// time, and a heap yields the earliest turn. A change affects only the turns of its own instance.
type picker struct {
	// strategy is the service's setting, which may be empty or unknown.
	strategy string
	byID     map[string]*candidate
	turns    turns
	// now is the time of the last turn.
	now float64
}

// candidate is an instance with a weight above 0.
type candidate struct {
	instance *api.Instance
	share    float64
	// picks counts its turns since start. Adding up intervals instead would accumulate rounding errors.
	start, picks float64
	due          float64
	index        int
}

func (c *candidate) schedule(start, picks float64) {
	c.start, c.picks = start, picks
	c.due = start + (picks+0.5)/c.share
}

func (p *picker) put(instance *api.Instance) {
	share := float64(instance.Weight)
	if p.strategy == "round_robin" {
		share = min(share, 1)
	}

	if known := p.byID[instance.ID]; known != nil && known.share == share {
		known.instance = instance
		return
	}

	p.remove(instance.ID)
	if share <= 0 {
		return
	}

	if p.byID == nil {
		p.byID = map[string]*candidate{}
	}
	added := &candidate{instance: instance, share: share}
	added.schedule(p.now, 0)
	p.byID[instance.ID] = added
	heap.Push(&p.turns, added)
}

func (p *picker) remove(id string) {
	if known := p.byID[id]; known != nil {
		delete(p.byID, id)
		heap.Remove(&p.turns, known.index)
	}
}

// pick returns nil if all candidates are excluded.
func (p *picker) pick(exclude []string) *api.Instance {
	var skipped []*candidate
	defer func() {
		for _, c := range skipped {
			// An instance does not make up for the turns that it has missed.
			if c.due < p.now {
				c.schedule(p.now, 0)
			}
			heap.Push(&p.turns, c)
		}
	}()

	for len(p.turns) > 0 {
		next := p.turns[0]
		if p.strategy == "random" {
			next = p.turns[rand.N(len(p.turns))]
		}
		if slices.Contains(exclude, next.instance.ID) {
			skipped = append(skipped, heap.Remove(&p.turns, next.index).(*candidate))
			continue
		}

		if p.strategy != "random" {
			p.now = next.due
			next.schedule(next.start, next.picks+1)
			heap.Fix(&p.turns, next.index)
		}
		return next.instance
	}
	return nil
}

// turns implements [heap.Interface].
type turns []*candidate

func (t turns) Len() int { return len(t) }

func (t turns) Less(i, j int) bool {
	if order := cmp.Compare(t[i].due, t[j].due); order != 0 {
		return order < 0
	}
	return t[i].instance.ID < t[j].instance.ID
}

func (t turns) Swap(i, j int) {
	t[i], t[j] = t[j], t[i]
	t[i].index, t[j].index = i, j
}

func (t *turns) Push(added any) {
	added.(*candidate).index = len(*t)
	*t = append(*t, added.(*candidate))
}

func (t *turns) Pop() any {
	last := (*t)[len(*t)-1]
	*t = slices.Delete(*t, len(*t)-1, len(*t))
	return last
}
