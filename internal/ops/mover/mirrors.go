package mover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
	"github.com/daybook-go/daybook/internal/worker/progress"
)

// errUnsent means that a mirror has got more to send since the pause waited for it.
var errUnsent = errors.New("a mirror has rows to send")

// unsent returns what the targets of mirrors lack of the tenant's changes before a time, or of all if that is zero. The next
// shard sends the rows that exist, but knows nothing of those that were deleted here.
func (s *Side) unsent(ctx context.Context, db pgsql.DB, before time.Time) ([]progress.Work, error) {
	if used, err := mirror.InUse(ctx, db, s.Schema); !used {
		return nil, err
	}
	lack, err := mirror.Query{Store: s.Schema, Tenant: s.Tenant, Before: before}.Lacking(ctx, db)
	if lack.Mirror == "" {
		return nil, err
	}
	mirror.Ref{Store: s.Schema, Name: lack.Mirror}.Hurry(ctx, &demand.Asker{DB: db, Schema: s.Schema})
	detail := lack.String()
	if !lack.Advancing { // a text that changes with each failed row would count as progress
		detail = fmt.Sprintf("mirror %q has rows to send (see `daybook status`)", lack.Mirror)
	}
	return []progress.Work{{Kind: progress.Other, Detail: detail}}, nil
}

// awaitMirrors waits for the changes so far. Every round does so, so that a target that is down costs the tenant no pause.
func (m *move) awaitMirrors(ctx context.Context) error {
	var now time.Time
	if err := m.from.Pool.QueryRow(ctx, "SELECT clock_timestamp()").Scan(&now); err != nil {
		return err
	}
	return m.await(ctx, Copying, func() ([]progress.Work, error) { return m.from.unsent(ctx, m.from.Pool, now) })
}

// requireSent runs in the transaction in which the tenant leaves. No call of this store can then overwrite one of the next.
func (s *Side) requireSent(ctx context.Context, tx pgx.Tx) error {
	if used, err := mirror.InUse(ctx, tx, s.Schema); !used {
		return err
	}
	if err := mirror.Hold(ctx, tx, s.Schema); err != nil {
		return err
	}
	work, err := s.unsent(ctx, tx, time.Time{})
	if len(work) > 0 {
		return errUnsent
	}
	return err
}

// refuseMissingMirrors returns an error if a mirror would get no more changes or erasures of the tenant.
func refuseMissingMirrors(ctx context.Context, from, to *Side) error {
	needed, err := mirror.Views(ctx, from.Pool, from.Schema)
	if len(needed) == 0 {
		return err
	}
	present, err := mirror.Views(ctx, to.Pool, to.Schema)
	for name, view := range needed {
		if err == nil && present[name] != view {
			return obstacle{fmt.Errorf("the target shard lacks the mirror %q: register it for every shard, and migrate", name)}
		}
	}
	return err
}

// LogMirrors warns of the rows that the mirrors of an adopted store have sent. The tenant's rows have other IDs.
func LogMirrors(ctx context.Context, db pgsql.DB, schema string, logger *slog.Logger) {
	views, err := mirror.Views(ctx, db, schema)
	for name := range views {
		logger.Warn("daybook: adoption: the rows that a mirror of the old store has sent get no more changes or erasures: delete those without a Tenant from its target",
			"mirror", name)
	}
	if err != nil {
		logger.Warn("daybook: adoption: looking for the mirrors of the old store failed", "error", err.Error())
	}
}
