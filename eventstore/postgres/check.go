package postgres

import (
	"context"
	"fmt"

	"github.com/daybook-go/daybook/eventstore/postgres/internal/verify"
)

// Defect is an inconsistency in the stored data that Daybook cannot have caused.
type Defect struct {
	Stream string // empty for a defect of a sequence or a table partition
	Detail string
}

// String describes the defect in one line.
func (d Defect) String() string {
	if d.Stream == "" {
		return d.Detail
	}
	return fmt.Sprintf("stream %q: %s", d.Stream, d.Detail)
}

// Check verifies the stored data and returns at most limit defects. It reads the whole log, and blocks no appends. It
// checks that:
//
//   - the versions of each stream start at 1, have no gaps and increase with position;
//   - each row in the streams table has the version of the stream's last event;
//   - each event is in the partition of its key;
//   - each outbox row matches the events that it refers to;
//   - no sequence that the role may read is behind its table.
//
// A manual INSERT into the events table must also update the streams table. Check reports a missing update. While a
// table partition is missing, Check reports only that defect.
func (s *Store) Check(ctx context.Context, limit int) ([]Defect, error) {
	defects, err := verify.Store[Defect](ctx, s.pool, s.cfg.Schema, s.partitions, limit)
	if err != nil {
		return defects, fmt.Errorf("postgres: check: %w", err)
	}
	return defects, nil
}
