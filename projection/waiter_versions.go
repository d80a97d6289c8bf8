package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/pgsql"
	"github.com/daybook-go/daybook/internal/versions"
)

// askInactive is ask for a version that is not active. The token counts as met by the version that its program reads.
func (q *question) askInactive(ctx context.Context, db Querier, n Named) (*behindBy, error) {
	ref, fingerprint := n.ConsumerRef(), versions.Handlers
	if view, ok := n.(interface{ table() (*table, error) }); ok {
		t, err := view.table()
		if err != nil {
			return nil, fmt.Errorf("projection: define %s: %w", ref, err)
		}
		fingerprint = t.fingerprint
	}
	var found resolution
	err := query(ctx, db, func(rows pgx.Rows) error {
		builds, err := versions.CollectServing(rows)
		found = resolve(builds, ref, fingerprint)
		return err
	}, pgsql.Expand(versions.ServingSQL, ref.Store), ref.Name, ref.Version)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", err)
	}
	behind, err := q.askVersion(ctx, db, ref, found.serving.Version)
	awaitsSwitch := &behindBy{name: ref.Name, version: ref.Version, have: q.want}
	_, stopped := errors.AsType[*StoppedError](err)
	switch {
	case err == nil && found.rebuilding != nil:
		if behind == nil && found.own.State != "running" {
			return nil, found.rebuilding
		}
		behind = cmp.Or(behind, awaitsSwitch)
		behind.rebuilding = found.rebuilding
	case err == nil && behind == nil:
		q.served = &found.serving
	case found.serving.Version != ref.Version && found.own.Role == versions.Building && found.own.Intent != versions.Rejected &&
		(stopped || errors.Is(err, ErrParked) || err == nil && behind.idle):
		// The active version will not reach the token, but the one that replaces it may.
		behind, err = q.askVersion(ctx, db, ref, ref.Version)
		behind = cmp.Or(behind, awaitsSwitch)
	}
	return behind, err
}

func (q *question) askVersion(ctx context.Context, db Querier, ref consumer.Ref, version int) (*behindBy, error) {
	one := *q
	one.names, one.versions, one.exact = []string{ref.Name}, []int32{int32(version)}, true
	return one.ask(ctx, db)
}
