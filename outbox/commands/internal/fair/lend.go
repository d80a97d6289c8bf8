package fair

// Lend frees the worker of a running command of a lane. The command keeps its place under a limit, and keeps its lane
// in use. Call reclaim before [Board.Finish].
func (b *Board[T]) Lend(lane *Lane[T]) (reclaim func()) {
	add := func(n int) {
		b.busy += n
		lane.tenant.running += n
		lane.commandType.running += n
	}
	add(-1)
	return func() { add(1) }
}
