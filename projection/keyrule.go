package projection

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
)

// checkKeys rejects a plan whose rows another segment might also write. The supervisor then merges the segments.
func (p *viewPlan[K, S]) checkKeys(ctx context.Context, pool *pgxpool.Pool, b versions.Build) error {
	var rules versions.KeyRules
	for _, s := range p.steps {
		column, _ := p.c.table.Keys[0].Field(p.keyAt(s.key))
		rules.Add(&p.events[s.event], fmt.Sprint(column))
	}
	switch ok, err := rules.Confirm(ctx, pool, b); {
	case err != nil:
		return errors.Join(err, consumer.ErrInterrupted) // no event is at fault
	case !ok:
		return consumer.ErrHandOver
	}
	return nil
}
