package flow

// Started identifies the run for whose end a caller waits.
type Started struct {
	Ref           // without Run
	Tenant string // with which the key begins, if any
	// Position is the last position of the write that starts the run. If it is 0, the caller waits for the latest run.
	Position int64
	// AwaitReaction waits until the saga has reacted to that write. It is nil if the caller has named none.
	AwaitReaction func() error
}
