package coracle

// WaitingSends returns the number of sends and publishes that wait for their lane, and the number of busy lanes.
func (c *Client) WaitingSends() (calls, lanes int) {
	c.sendLanes.mu.Lock()
	defer c.sendLanes.mu.Unlock()
	for _, lane := range c.sendLanes.busy {
		calls += len(lane.waiting)
	}
	return calls, len(c.sendLanes.busy)
}

// OccupyLane acts like a request to a queue or topic that stays in flight until leave is called. Sends wait for it
// without a time limit.
func (c *Client) OccupyLane(family, name string) (leave func()) {
	c.sendLanes.maxHold = c.transport.timeout
	return c.sendLanes.enter(object{c, family, name}, &pendingSend{})
}

// CompareDecoders checks the fast path against encoding/json, and reports whether it accepts the document.
var CompareDecoders = compareDecoders
