package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	coracle "coracle.invalid/client"
)

const rejectionInterval = 200 * time.Millisecond

// coracleRejections also sends invalid messages, which must not slow down the valid ones.
type coracleRejections struct {
	*coracleQueue
	// lastInterval numbers the latest interval that has had its invalid message.
	lastInterval atomic.Int64
}

func (q *coracleRejections) send(ctx context.Context, bodies [][]byte) error {
	interval := time.Now().UnixNano() / int64(rejectionInterval)
	if q.lastInterval.Swap(interval) < interval {
		// The delay exceeds the queue's retention, which only the cluster knows.
		_, err := q.producer.Queue(q.name).Send(ctx, coracle.Bytes(bodies[0]), coracle.Delay(30*24*time.Hour))
		if _, ok := errors.AsType[*coracle.ProblemError](err); !ok {
			return fmt.Errorf("the cluster has not rejected an invalid message error=%v", err)
		}
	}
	return q.coracleQueue.send(ctx, bodies)
}
