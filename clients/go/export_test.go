package coracle

// WaitingSends returns the number of sends and publishes that wait in an outbox, and the number of outboxes.
func (c *Client) WaitingSends() (calls, outboxes int) {
	c.combiner.mu.Lock()
	defer c.combiner.mu.Unlock()
	for _, box := range c.combiner.outboxes {
		calls += len(box.waiting)
	}
	return calls, len(c.combiner.outboxes)
}

// OccupyOutbox acts like enough requests to a queue or topic to make sends wait, until leave is called.
func (c *Client) OccupyOutbox(family, name string) (leave func()) {
	target := object{c, family, name}
	for range maxSendsInFlight {
		c.combiner.enter(target, &waitingSend{})
	}
	return func() {
		for range maxSendsInFlight {
			c.combiner.leave(target)
		}
	}
}
