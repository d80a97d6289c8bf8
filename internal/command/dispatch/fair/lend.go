package fair

// Lend frees the worker or the place of a command whose handler has returned. The command still counts under a limit, and
// keeps its lane in use. Call reclaim before [Board.Finish].
func (b *Board[T]) Lend(t *Ticket[T]) (reclaim func()) {
	t.endCall()
	b.occupy(t.Line.Lane, t.Placed, -1)
	return func() { b.occupy(t.Line.Lane, t.Placed, 1) }
}
