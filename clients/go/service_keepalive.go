package coracle

import (
	"context"
	"maps"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
)

// run makes all requests of a registration, so that a removal always follows the latest registration.
func (r *Registration) run(values context.Context, registered *outcome) {
	c := r.service.client
	// Only the response to a registration has the generation that can undo it, so it is awaited after a cancellation.
	lasting, unlink := either(values, c.cleanup)
	defer unlink()
	lasting, cancel := outlasting(lasting, r.active, closeTimeout)
	defer cancel()

	due := clock.Now().Add(r.ttl / 3)
	err := r.register(lasting)
	registered.set(err)
	if err == nil {
		if r.check != nil {
			c.tasks.start(func() { r.check.run(r.active, r.renewNow) })
		}
		r.keepAlive(lasting, due)
		if !isClosed(r.active) {
			c.log.Warn("coracle: a registration has ended", "of", r.label(), "error", r.Err())
		}
	}
	if r.generation == 0 || !isClosed(r.active) {
		r.removed.set(nil)
		return
	}
	request := r.service.write("DELETE", "/instances/{id}", r.id).Param("generation", r.generation)
	if _, err = decoded[struct{}](c.transport.send(c.cleanup, request)); isAny(err, ErrInstanceNotFound, ErrInstanceReplaced) {
		err = nil
	} else if err != nil {
		c.log.Warn("coracle: an instance was not deregistered, and expires with its TTL", "of", r.label(), "error", err)
	}
	r.removed.set(err)
}

func (r *Registration) register(ctx context.Context) error {
	r.mu.Lock()
	body := r.body
	r.mu.Unlock()
	if r.check != nil {
		current, hasSucceeded := r.check.state()
		if !overridesCheck(body.Status) {
			body.Status, body.Note = current.status, current.note
		}
		body.Unverified = new(!hasSucceeded)
	}
	request := r.service.write("PUT", "/instances/{id}", r.id).Param("ttl", r.ttl).JSON(body)
	instance, err := decoded[api.Instance](r.service.client.transport.send(ctx, request))
	if err == nil {
		r.generation = instance.Generation
	}
	return err
}

func (r *Registration) keepAlive(lasting context.Context, due clock.Instant) {
	c := r.service.client
	var delays backoff
	// isGone stays set until registering has succeeded. If its response is lost, renewing the old generation would look
	// like a replacement by another process.
	isGone := false

	for clock.Sleep(r.active, due, r.renewNow) {
		due = clock.Now().Add(r.ttl / 3)
		var err error
		if !isGone {
			err = r.renew(delays.failures > 0)
			if r.hasEnded(err) {
				r.end(claimLost(r.label(), err))
				return
			}
			isGone = isAny(err, ErrInstanceNotFound, ErrSessionExpired, ErrEpochChanged)
		}

		if isGone {
			err = r.register(lasting)
			isGone = err != nil
		}

		switch {
		case err == nil || r.active.Err() != nil:
			delays = backoff{}
		case c.transport.endsRegistration(err):
			r.end(claimLost(r.label(), err))
		default:
			if delays.failures == 0 {
				c.log.Warn("coracle: a registration cannot be renewed, and is retried", "of", r.label(), "error", err)
			}
			if delay := max(min(delays.next(), r.ttl/6), retryAfter(err)); !isRejection(err) {
				due = clock.Now().Add(delay)
			}
		}
	}
}

// hasEnded reports whether a renewal failed because another client removed or replaced the instance on purpose.
func (r *Registration) hasEnded(err error) bool {
	problem, ok := err.(*ProblemError)
	if !ok || !isAny(err, ErrInstanceNotFound, ErrSessionExpired, ErrEpochChanged) {
		return isAny(err, ErrInstanceReplaced) && !r.standsBy
	}
	ended := member[string](problem, "ended")
	if ended == "drained" {
		r.markDrain()
	}
	select {
	case <-r.draining:
		// Registering again would cancel the drain.
		return true
	default:
		return ended == "deregistered"
	}
}

func (r *Registration) renew(isRetry bool) error {
	request := r.service.request("POST", "/instances/{id}/renew", r.id).Param("generation", r.generation)
	r.mu.Lock()
	sent := maps.Clone(r.changes)
	r.mu.Unlock()

	reported, hasStatus := sent["status"].(health)
	// The check's status is sent only right after a renewal has returned another one. So it does not overwrite a
	// maintenance that an operator has started since the previous renewal.
	if r.check != nil && (hasStatus || r.needsCorrection) && !overridesCheck(reported.status) {
		reported, _ = r.check.state()
	}
	r.needsCorrection = false

	for name, value := range sent {
		if name != "status" {
			request.Param(name, value)
		}
	}
	if reported.status != "" {
		request.Param("status", reported.status)
	}
	if reported.note != "" {
		request.Param("note", reported.note)
	}

	renewed, err := decoded[api.InstanceRenewed](r.service.client.transport.renew(r.active, request, r.ttl, time.Now().Add(r.ttl), isRetry))
	if err != nil {
		return err
	}

	r.mu.Lock()
	maps.DeleteFunc(r.changes, func(name string, value any) bool { return sent[name] == value })
	r.mu.Unlock()
	if renewed.Status == api.InstanceStatusDraining && !renewed.Leaves.IsZero() {
		r.markDrain()
	}

	if r.check != nil && !overridesCheck(renewed.Status) {
		if current, _ := r.check.state(); current.status != renewed.Status && current.status != reported.status {
			r.needsCorrection = true
			signal(r.renewNow)
		}
	}
	return nil
}
