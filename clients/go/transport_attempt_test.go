package coracle

import (
	"bytes"
	"math"
	"testing"
)

func TestABodyIsReadIntoABufferOfItsAnnouncedLength(t *testing.T) {
	const size = 1 << 20
	sent := bytes.Repeat([]byte("x"), size)
	capacities := map[int64]int{size: size + bytes.MinRead, -1: 4 * size, 1: 4 * size, math.MaxInt64: 5 * size}

	for announced, capacity := range capacities {
		body, err := readSized(bytes.NewReader(sent), announced)
		if err != nil || !bytes.Equal(body, sent) {
			t.Errorf("with the length %d, read %d bytes: %v", announced, len(body), err)
		}
		if cap(body) > capacity {
			t.Errorf("with the length %d, the buffer has %d bytes", announced, cap(body))
		}
	}
}
