package coracle

import (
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
	now        float64
	hasStarted bool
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
	c.due = start + picks/c.share
}

func (p *picker) put(instance *api.Instance) {
	share := float64(instance.Weight)
	if p.strategy == "round_robin" || p.strategy == "random" {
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
	added.schedule(p.now+rand.Float64()/share, 0)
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
	switch {
	case len(p.turns) == 0:
		return nil
	case len(exclude) > 0:
		// A retry that took a turn would give the next one back to the instance that has failed.
		return p.draw(exclude)
	case p.strategy == "random":
		return p.turns[rand.N(len(p.turns))].instance
	}

	next := p.turns[0]
	if !p.hasStarted {
		// The earliest of the random first turns would favor the heavy instances too much.
		next = p.byID[p.draw(nil).ID]
		next.schedule(p.now, 0)
		p.hasStarted = true
	}

	p.now = next.due
	next.schedule(next.start, next.picks+1)
	heap.Fix(&p.turns, next.index)
	return next.instance
}

// draw scans the candidates, and chooses one at random in proportion to the shares.
func (p *picker) draw(exclude []string) (drawn *api.Instance) {
	total := 0.0
	for _, c := range p.turns {
		if slices.Contains(exclude, c.instance.ID) {
			continue
		}

		total += c.share
		if rand.Float64()*total < c.share {
			drawn = c.instance
		}
	}
	return drawn
}

// turns implements [heap.Interface].
type turns []*candidate

func (t turns) Len() int { return len(t) }

func (t turns) Less(i, j int) bool { return t[i].due < t[j].due }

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
