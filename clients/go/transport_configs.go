package coracle

import "coracle.invalid/client/api"

// completeConfigs copies the settings that a decoded response has beside Config into it. An UnmarshalJSON method cannot
// do this, because a program's struct that embeds the type would inherit the method and lose its other fields.
func completeConfigs(result any) {
	if queue := decodedAs[api.Queue](result); queue != nil {
		c := &queue.Config
		c.Burst, c.Dedup, c.MaxInFlight, c.Order, c.Rate = queue.Burst, queue.Dedup, queue.MaxInFlight, queue.Order, queue.Rate
		c.TTL = queue.TTL
		c.GroupConcurrency = 1 // 0 would mean any number.
		if queue.GroupConcurrency != nil {
			c.GroupConcurrency = *queue.GroupConcurrency
		}
	} else if service := decodedAs[api.Service](result); service != nil && service.Config != nil {
		service.Config.Strategy = service.Strategy
	} else if service := decodedAs[api.ServiceInstances](result); service != nil && service.Config != nil {
		service.Config.Strategy = service.Strategy
	} else if page := decodedAs[api.QueuePage](result); page != nil {
		completeEach(page.Items)
	} else if page := decodedAs[api.ServicePage](result); page != nil {
		completeEach(page.Items)
	} else if snapshot := decodedAs[[]api.Queue](result); snapshot != nil {
		completeEach(*snapshot)
	}
}

func completeEach[T any](items []T) {
	for i := range items {
		completeConfigs(&items[i])
	}
}

// decodedAs returns the T in result, or nil. Recipes decode into a *T, and plain calls into a **T.
func decodedAs[T any](result any) *T {
	if indirect, ok := result.(**T); ok {
		return *indirect
	}
	direct, _ := result.(*T)
	return direct
}
