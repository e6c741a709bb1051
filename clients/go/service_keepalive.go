package coracle

import (
	"context"
	"maps"
	"time"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/clock"
)

// run registers, renews and deregisters, so that a removal always follows the latest registration.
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
		c.tasks.start(r.sendChanges)
		r.keepAlive(lasting, due)
		if !isClosed(r.active) {
			c.log.Warn("coracle: a registration has ended", "of", r.label(), "error", r.Err())
		}
	}
	if r.generation.Load() == 0 || !isClosed(r.active) {
		r.removed.set(nil)
		return
	}
	request := r.service.write("DELETE", "/instances/{id}", r.id).Param("generation", r.generation.Load())
	request.Param("keep_overrides", true)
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
		r.generation.Store(instance.Generation)
	}
	return err
}

func (r *Registration) keepAlive(lasting context.Context, due clock.Instant) {
	c := r.service.client
	validUntil := due.Add(r.ttl * 2 / 3)
	for isFailing := false; ; {
		item := map[string]any{"service": r.service.name, "id": r.id, "generation": r.generation.Load()}
		next := &renewal{kind: instanceRenewal, item: item, ttl: r.ttl, due: due, validUntil: validUntil}
		if !c.renewer.renew(r.active, next, r.renewNow) {
			return
		}

		due = next.nextDue()
		renewed, err := decoded[api.InstanceRenewed](next.response, next.err)
		switch {
		case err == nil:
			validUntil = next.response.sent.Add(r.ttl)
			r.applyRenewal(renewed)
		case r.hasEnded(err) || c.transport.endsRegistration(err):
			r.end(claimLost(r.label(), err))
		case isAny(err, ErrInstanceNotFound, ErrSessionExpired, ErrEpochChanged):
			r.registerAgain(lasting)
		case isAny(err, ErrInstanceReplaced):
			due = clock.Now().Add(r.ttl / 3)
		case !isFailing:
			// The next renewal must not wait for the application's log handler.
			go c.log.Warn("coracle: a registration cannot be renewed, and is retried", "of", r.label(), "error", err)
		}
		isFailing = err != nil
	}
}

// registerAgain repeats the registration until it succeeds. If its response is lost, renewing the old generation would
// look like a replacement by another process.
func (r *Registration) registerAgain(lasting context.Context) {
	c := r.service.client
	for delays := (backoff{}); r.active.Err() == nil; {
		err := r.register(lasting)
		if err == nil {
			return
		}

		if c.transport.endsRegistration(err) {
			r.end(claimLost(r.label(), err))
		} else if delays.failures == 0 {
			go c.log.Warn("coracle: an instance cannot be registered again, and is retried", "of", r.label(), "error", err)
		}
		sleep(r.active, max(min(delays.after(err), r.ttl/6), retryAfter(err)))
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

// applyRenewal acts on the status that the server has, and has any changes sent.
func (r *Registration) applyRenewal(renewed *api.InstanceRenewed) {
	if renewed.Status == api.InstanceStatusDraining && !renewed.Leaves.IsZero() {
		r.markDrain()
	}

	// The check's status is sent only right after a renewal has returned another one. So it does not overwrite a
	// maintenance that an operator has started since the previous renewal.
	needsCorrection := false
	if r.check != nil && !overridesCheck(renewed.Status) {
		current, _ := r.check.state()
		needsCorrection = current.status != renewed.Status
	}
	r.needsCorrection.Store(needsCorrection)
	signal(r.sendNow)
}

// sendChanges sends the changes after each renewal. They have to be stored, which must not delay the next renewal.
func (r *Registration) sendChanges() {
	for {
		select {
		case <-r.active.Done():
			return
		case <-r.sendNow:
		}

		r.mu.Lock()
		sent := maps.Clone(r.changes)
		r.mu.Unlock()
		// After an error, the changes are sent again after the next renewal, which also reports a lasting problem.
		if r.send(sent) == nil {
			r.mu.Lock()
			maps.DeleteFunc(r.changes, func(name string, value any) bool { return sent[name] == value })
			r.mu.Unlock()
		}
	}
}

func (r *Registration) send(changes map[string]any) error {
	reported, hasStatus := changes["status"].(health)
	if needsCorrection := r.needsCorrection.Swap(false); r.check != nil && (hasStatus || needsCorrection) && !overridesCheck(reported.status) {
		reported, _ = r.check.state()
	}
	if len(changes) == 0 && reported.status == "" {
		return nil
	}

	request := r.service.request("POST", "/instances/{id}/renew", r.id).Param("generation", r.generation.Load())
	for name, value := range changes {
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

	// A longer call could deliver a status that the next renewal would have shown to be outdated.
	transport := r.service.client.transport
	plan := &callPlan{deadline: time.Now().Add(max(r.ttl/3, attemptTimeout))}
	_, err := decoded[struct{}](transport.sendPlanned(r.active, request, plan))
	return err
}
