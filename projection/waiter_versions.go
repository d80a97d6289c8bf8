package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/projection/internal/mapping"
)

// pollInactive checks the progress of a version that is not active. The token is reached when the version that serves
// the program's reads has reached it.
func (q *tokenWait) pollInactive(ctx context.Context, db Querier, n Named) (*laggard, error) {
	ref := n.ConsumerRef()
	var t *mapping.Table
	var shape []string
	if view, ok := n.(interface {
		table() (*mapping.Table, error)
	}); ok {
		var err error
		if t, err = view.table(); err != nil {
			return nil, fmt.Errorf("projection: define %s: %w", ref, err)
		}
	} else if p, ok := n.(Definition); ok {
		if d, err := p.define(); err == nil { // a name and a version suffice to wait for handlers
			shape = d.shape
		}
	}
	found, err := resolve(ctx, db, ref, t, shape...)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", err)
	}
	behind, err := q.pollVersion(ctx, db, ref, found.serving.Version)
	awaitsSwitch := &laggard{name: ref.Name, version: ref.Version, have: q.want}
	_, stopped := errors.AsType[*StoppedError](err)
	switch {
	case err == nil && found.rebuilding != nil:
		if behind == nil && found.own.State != "running" {
			return nil, found.rebuilding
		}
		behind = cmp.Or(behind, awaitsSwitch)
		behind.rebuilding = found.rebuilding
	case err == nil && behind == nil && (q.reading || !found.takingOver()):
		q.served = &found.serving
	case found.takingOver(), found.replacing() && (stopped || errors.Is(err, ErrParked) || err == nil && behind.idle):
		// The active version makes no progress, so the outcome depends on the version that replaces it.
		behind, err = q.pollVersion(ctx, db, ref, ref.Version)
		behind = cmp.Or(behind, awaitsSwitch)
	}
	return behind, err
}

// replacing reports whether the program's own version is catching up while the active version serves its reads.
func (r resolution) replacing() bool {
	return r.serving.Version != r.own.Version && r.own.Intent != versions.Rejected &&
		(r.own.Role == versions.Building || !r.own.Complete && r.own.State == "running")
}

// takingOver reports whether the program's own version is replacing an active version that no process runs, and the
// switch needs no operator.
func (r resolution) takingOver() bool {
	return r.replacing() && r.own.Intent != versions.Manual && !r.serving.IsInline() && len(r.serving.Owners) == 0
}

// pollVersion checks the progress of exactly one version, whether or not it is active.
func (q *tokenWait) pollVersion(ctx context.Context, db Querier, ref consumer.Ref, version int) (*laggard, error) {
	one := *q
	one.names, one.versions, one.exact = []string{ref.Name}, []int32{int32(version)}, true
	return one.poll(ctx, db)
}
