package postgres

import (
	"context"

	"github.com/daybook-go/daybook/eventstore"
)

// HeadToken returns a consistency token that covers every commit before the call, from any process. A read that waits
// for it sees the current state or a later one. Use it for reports, and wherever no command's token is available.
func (s *Store) HeadToken(ctx context.Context) (eventstore.Token, error) {
	highest, err := s.highestCommitted(ctx)
	if err != nil || highest == 0 {
		return eventstore.Token{}, err
	}
	marks := make([]eventstore.Mark, s.partitions)
	for partition := range marks {
		marks[partition] = eventstore.Mark{Partition: partition, Position: eventstore.PositionAt(highest)}
	}
	return eventstore.MakeToken(s.epoch, marks...), nil
}
