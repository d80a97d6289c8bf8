package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/sentinel"
	"github.com/daybook-go/daybook/internal/projection/mapping"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/consumer"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// laggard describes a projection that has not reached the token.
type laggard struct {
	name    string
	version int
	have    int64
	idle    bool // no process holds the lease
	standby bool
	cause   error // why the projection cannot reach the token yet, if that is known
}

// poll queries the database and returns the projection that is farthest behind, or nil if all have reached the token.
func (q *tokenWait) poll(ctx context.Context, db Querier) (*laggard, error) {
	if reached, err := q.pollInline(ctx, db); reached || err != nil {
		return nil, err
	}
	if behind, usual, err := q.pollUsual(ctx, db); usual || err != nil {
		return behind, err
	}
	rows, err := db.Query(ctx, pgsql.Expand(waitProgressSQL, q.store), q.names, q.versions, q.partitions, q.positions)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	defer rows.Close()
	var farthest *laggard
	var blocked []consumer.Ref
	var inactive []Named
	for rows.Next() {
		behind, parked, err := q.scanProgress(rows, &inactive)
		if err != nil {
			return nil, err
		}
		if parked != nil {
			blocked = append(blocked, *parked)
		}
		farthest = farther(farthest, behind)
	}
	if err := rows.Err(); err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	for _, ref := range blocked { // check after reading the progress: if a key is not blocked now, its events up to that progress are applied
		behind, err := q.checkBlockedKeys(ctx, db, ref)
		if err != nil {
			return nil, err
		}
		farthest = farther(farthest, behind)
	}
	for _, n := range inactive {
		behind, err := q.pollInactive(ctx, db, n)
		if err != nil {
			return nil, err
		}
		farthest = farther(farthest, behind)
	}
	q.checkedBlocked = true
	return farthest, nil
}

// pollInline tries [waitInlineSQL], at most once in a wait.
func (q *tokenWait) pollInline(ctx context.Context, db Querier) (reached bool, _ error) {
	if q.triedInline || len(q.projections) != 1 {
		return false, nil
	}
	q.triedInline = true
	if view, ok := q.projections[0].(anyView); !ok || !view.untyped().inline {
		return false, nil
	}
	var server string
	err := query(ctx, db, scanInto(&server), pgsql.Expand(waitInlineSQL, q.store),
		q.names[0], q.versions[0], q.token.Epoch().String(), slices.Min(q.positions), q.want)
	if err != nil {
		return false, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	q.server.id = server
	return server != "", nil
}

// pollUsual tries [waitUsualSQL], until that has once been unable to answer.
func (q *tokenWait) pollUsual(ctx context.Context, db Querier) (behind *laggard, usual bool, _ error) {
	if q.unusual || len(q.projections) != 1 {
		return nil, false, nil
	}
	if view, ok := q.projections[0].(anyView); ok && (view.untyped().inline || view.untyped().segments > 1) {
		return nil, false, nil
	}
	var server polledServer
	var have int64
	var owned bool
	err := query(ctx, db, scanInto(&server.id, &server.standby, &have, &owned), pgsql.Expand(waitUsualSQL, q.store),
		q.names[0], q.versions[0], q.token.Epoch().String(), slices.Min(q.positions), q.want)
	if err != nil {
		return nil, false, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	if server.id == "" {
		q.unusual = true
		return nil, false, nil
	}
	q.server.id = server.id
	q.server.standby = server.standby
	if have < q.want {
		behind = &laggard{name: q.names[0], version: int(q.versions[0]), have: have, idle: !owned}
	}
	return behind, true, nil
}

func farther(a, b *laggard) *laggard {
	if a == nil || b != nil && b.have < a.have {
		return b
	}
	return a
}

// scanProgress scans one row of waitProgressSQL. behind is set if the projection has not reached the token, and blocked
// is set if its blocked keys must be checked. A version that is not active is appended to inactive instead.
func (q *tokenWait) scanProgress(rows pgx.Rows, inactive *[]Named) (behind *laggard, blocked *consumer.Ref, err error) {
	var (
		epoch, name, state, reason    string
		kind                          registry.Kind
		version                       int
		since                         time.Time
		reached, owned, parked, lost  bool
		active, mayLackCommits, waits bool
		pending                       *int64
		have                          int64
	)
	if err := rows.Scan(&epoch, &name, &version, &kind, &state, &reason, &since, &reached, &have, &owned, &parked, &waits, &lost, &active, &pending,
		&q.server.id, &q.server.standby, &mayLackCommits); err != nil {
		return nil, nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	switch {
	case epoch != q.token.Epoch().String():
		q.server.otherEpoch = true
		return nil, nil, &eventstore.HistoryError{
			Reason: fmt.Sprintf("the token is of epoch %s, the store of %s", q.token.Epoch(), epoch),
			Remedy: sentinel.RemedyOtherEpoch,
		}
	case lost:
		return nil, nil, &eventstore.HistoryError{
			Reason: "the token's commit was lost in a failover or recovery",
			Remedy: sentinel.RemedyLostCommit,
		}
	case !q.exact && (!active || kind == ""):
		*inactive = append(*inactive, q.projections[slices.Index(q.refs, consumer.Ref{Store: q.store, Name: name, Version: version})])
		return nil, nil, nil
	case kind == "":
		return nil, nil, &NotInstalledError{name, version, missingRow}
	case pending != nil && *pending <= q.want:
		return &laggard{name: name, version: version, have: *pending - 1}, nil, nil
	case mayLackCommits && q.replay.Server != q.server.id:
		q.server.needsReplay = true
		return &laggard{name: name, version: version}, nil, nil
	case kind == registry.Inline:
		return nil, nil, nil
	case state != "running" && !reached:
		return nil, nil, &StoppedError{Projection: name, Version: version, State: state, Reason: reason, Since: since}
	}
	// Check blocked keys on the first poll, so that a hopeless wait fails immediately, and again once the projection
	// has reached the token. The polls in between skip the check, unless the projection waits for a key.
	if waits || parked && (reached || !q.checkedBlocked) {
		blocked = &consumer.Ref{Store: q.store, Name: name, Version: version}
	}
	if !reached {
		behind = &laggard{name: name, version: version, have: have, idle: !owned}
	}
	return behind, blocked, nil
}

// checkHead returns an error if the log does not reach the token's position. The query is planned with its argument, so
// that it reads only the newest table partitions.
func (q *tokenWait) checkHead(ctx context.Context, db Querier) error {
	var exists bool
	if err := query(ctx, db, scanInto(&exists), pgsql.Expand(waitHeadSQL, q.store), pgx.QueryExecModeExec, q.want); err != nil {
		return fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
	}
	if !exists {
		return &eventstore.HistoryError{
			Reason: fmt.Sprintf("the token asks for position %d, which is beyond the log", q.want),
			Remedy: sentinel.RemedyBeyondLog,
		}
	}
	return nil
}

// pollInactive checks the progress of a version that is not active. The token is reached when the version that serves
// the program's reads has reached it.
func (q *tokenWait) pollInactive(ctx context.Context, db Querier, n Named) (*laggard, error) {
	ref := n.ConsumerRef()
	var t *mapping.Table
	var shape []string
	if view, ok := n.(anyView); ok {
		var err error
		if t, err = view.untyped().table(); err != nil {
			return nil, fmt.Errorf("projection: define %s: %w", ref, err)
		}
	} else if p, ok := n.(Definition); ok {
		if d, err := p.define(); err == nil { // an invalid definition is no error here, because the wait needs only its name and version
			shape = d.shape
		}
	}
	found, err := resolve(ctx, db, ref, t, shape...)
	if err != nil {
		return nil, fmt.Errorf("projection: wait: %w", pgsql.MarkOutage(err))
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
		behind.cause = found.rebuilding
	case err == nil && behind == nil && (q.reading || !found.takingOver()):
		q.servingBuild = &found.serving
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
	behind, err := one.poll(ctx, db)
	q.onlyForRow = one.onlyForRow
	return behind, err
}
