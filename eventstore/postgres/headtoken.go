package postgres

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
)

// HeadToken returns a token that stands for everything that was committed before the call, by whomever. Who waits for
// it sees the state of now, or a later one; it is for reports and for programs that have no token of a command.
func (s *Store) HeadToken(ctx context.Context) (eventstore.Token, error) {
	highest, err := s.highest(ctx)
	if err != nil || highest == 0 {
		return eventstore.Token{}, err
	}
	marks := make([]eventstore.Mark, s.partitions)
	for partition := range marks {
		marks[partition] = eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(highest)}
	}
	return eventstore.MakeToken(s.epoch, marks...), nil
}
