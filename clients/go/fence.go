package coracle

import (
	"context"
	"fmt"
	"strings"

	"coracle.invalid/client/api"
	"coracle.invalid/client/internal/wire"
)

// hold is one granted object.
type hold struct {
	family, name string
	token        int64
}

// reports returns whether h, from a response, refers to a grant under the name that the caller typed.
func (h hold) reports(granted hold) bool {
	// The server normalizes other names to NFC, which the standard library cannot do. Type and token identify those.
	isNormalized := wire.IsPrintable(granted.name) && granted.name == strings.TrimSpace(granted.name)
	return h.family == granted.family && h.token == granted.token && (h.name == granted.name || !isNormalized)
}

// Fence is a claim's name and fencing token. It is an [Option] for writes, which then fail with [ErrFenceStale] unless
// the claim is still held.
type Fence struct {
	holds []hold
	// claim is nil if another process holds it.
	claim *Claim
}

// NewFence returns the fence for a claim, such as "locks/deploy", that another process holds.
func NewFence(claim string, token int64) Fence {
	family, name, _ := strings.Cut(claim, "/")
	return Fence{holds: []hold{{family, name, token}}}
}

// Token returns the fencing token, which is greater than that of every earlier grant. Send it with writes to other
// stores. It can have 16 digits, so store it in 64 bits.
func (f Fence) Token() int64 {
	if len(f.holds) == 0 {
		return 0
	}
	return f.holds[0].token
}

// String returns the value of the If-Held header.
func (f Fence) String() string {
	parts := make([]string, len(f.holds))
	for i, h := range f.holds {
		parts[i] = fmt.Sprintf("%s/%s; token=%d", wire.Escape(h.family), wire.Escape(h.name), h.token)
	}
	return strings.Join(parts, ", ")
}

func (f Fence) option() option {
	return option{name: "Fence", set: func(s *settings) { s.fences = append(s.fences, f) }}
}

// FencedResource records the highest fencing token for an external resource that cannot record it itself.
type FencedResource struct{ object }

// Fence returns a handle to the record of a resource's highest fencing token.
func (c *Client) Fence(name string) *FencedResource {
	return &FencedResource{object{c, "fences", name}}
}

// Check records token, or fails with [ErrFenceStale] if a higher one has been seen.
func (r *FencedResource) Check(ctx context.Context, token int64) error {
	return r.client.do(ctx, r.write("POST", "/check").Param("token", token))
}

// Get returns the highest token seen, or 0.
func (r *FencedResource) Get(ctx context.Context) (int64, error) {
	fence, err := fetch[api.Fence](ctx, r.client, r.read(""))
	if err != nil {
		return 0, err
	}
	return fence.Token, nil
}

// Delete forgets the highest token.
func (r *FencedResource) Delete(ctx context.Context) error {
	return r.client.do(ctx, r.write("DELETE", ""))
}
