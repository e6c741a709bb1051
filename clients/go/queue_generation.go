package coracle

// checkWhole fails if a batch or broadcast has fewer items than its size.
func checkWhole(received int, size, generation int64) error {
	if int64(received) >= size {
		return nil
	}
	return &ProtocolError{newBase(ErrProtocol, nil, "the response lacks items of the generation; %s generation=%d size=%d received=%d",
		upgradeAdvice, generation, size, received)}
}
