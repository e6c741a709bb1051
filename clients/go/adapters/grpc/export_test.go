package coraclegrpc

import (
	"time"

	"google.golang.org/grpc/resolver"

	coracle "coracle.invalid/client"
)

// NewBuilderWithTimer lets a test see and end the pauses between retries.
func NewBuilderWithTimer(client *coracle.Client, after func(time.Duration) <-chan time.Time) resolver.Builder {
	return builder{client, after}
}
