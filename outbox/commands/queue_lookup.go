package commands

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/aggregate/bus"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/pg/callertx"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/outbox/commands/internal/wire"
)

// Holds reports whether [Queue.Enqueue] has accepted the same command under the same ID, or the same scope and key. It
// stores nothing. It exists for packages daybook and commandhttp.
//
// Deprecated: It only connects Daybook's packages. Enqueue the command again to get its operation.
func (q *Queue) Holds(ctx context.Context, c bus.Command) (bool, error) {
	held, err := q.holds(ctx, c)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) && !errors.Is(err, eventstore.ErrInvalid) {
		return false, fmt.Errorf("commands: look up %q: %w", c.Type, pgsql.MarkOwn(err))
	}
	return held && err == nil, nil
}

func (q *Queue) holds(ctx context.Context, c bus.Command) (bool, error) {
	c, err := wire.AssignIdentity(ctx, c)
	if err != nil {
		return false, err
	}
	if _, err := wire.Encode(c); err != nil { // no such command was accepted, and its scope may be no valid text
		return false, nil
	}
	var db pgsql.DB = q.pool
	if callerTx := callertx.Writing(ctx); callerTx != nil {
		db = callerTx
	}
	tenant, secret, err := q.admit(ctx, db, c.Metadata.Tenant)
	if err == nil && tenant != "" {
		c, err = wire.InTenant(ctx, c)
	}
	if err != nil {
		return false, err
	}
	var sameScope bool
	var fingerprint []byte
	err = db.QueryRow(ctx, q.existingSQL, c.ID.String(), tenancy.Scope(tenant, c.Scope)).Scan(&sameScope, &fingerprint)
	if err != nil || !sameScope || len(fingerprint) == 0 {
		return false, err
	}
	return wire.RequestOf(secret, c).Matches(fingerprint)
}
