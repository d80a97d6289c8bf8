package pgstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
)

// ReadBlock is [Log.ReadPage] for a rebuild, which reads the events of all tenants in (after, upTo]. It ends at the safe head
// that the store already knows, so only ReadPage finds the end of the log, and a loss of commits.
func (l *Log) ReadBlock(ctx context.Context, after, upTo int64, types []string, needs eventlog.Needs, limit int) (block *eventlog.Block, err error) {
	s := l.store
	if s.hasTenants && tenancy.ConfinesPages(ctx) {
		return nil, errors.New("postgres: read the log: the context names a tenant: use ReadPage")
	}
	if upTo = min(upTo, after+window, s.head.safe.Load()); upTo <= after {
		return &eventlog.Block{Through: after}, nil
	}
	p := s.newReadPipeline()
	p.replan = true // which also makes all results binary
	p.add("SELECT "+pgsql.IndexOrderSQL, nil)
	p.addRead(s.sql.requireHistory, after, upTo, migrator.Expand(eventlog.BlockSQL(needs), s.cfg.Schema), func(rows pgx.Rows) (err error) {
		block, err = eventlog.CollectBlock(rows, upTo, limit)
		return err
	}, after, upTo, limit, types)
	if err := s.run(ctx, p); err != nil {
		return nil, fmt.Errorf("postgres: read the log: %w", err)
	}
	return block, nil
}
