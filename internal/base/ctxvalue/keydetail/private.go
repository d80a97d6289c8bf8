package keydetail

// Private describes an idempotency key that the bus generated and that no other call can use. A success needs no stored
// outcome under such a key, because no duplicate can ask for it.
type Private struct {
	// Key is empty if the command's key is not private.
	Key string
	// Retries is the number of times that the bus would run the handler again after an unconfirmed append. Without an
	// outcome, another run could apply the command twice, so the repository resends the append instead.
	Retries int
}
