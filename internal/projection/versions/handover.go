package versions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/base/backoff"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// HoldTime is the longest time for which a switch holds a version, that is, keeps its workers from committing. The hold
// expires even if the switching process dies. It is extended for a slow database.
const HoldTime = 5 * time.Second

// errNotReady ends one attempt to switch. The switch is tried again later.
var errNotReady = errors.New("the build is not ready to become active")

// handOver holds the active version, lets next catch up with it, and switches to next. An inline version cannot be
// held. In that case next only has to reach goal, which is a recent checkpoint of the active version.
func (s *Switcher) handOver(ctx context.Context, pool *pgxpool.Pool, active, next Build, goal registry.Cut) (err error) {
	var held []Build
	hold := func(b Build) error {
		return transactIfUnchanged(ctx, pool, active, next, func(tx pgx.Tx, _ []Build) error {
			held = append(held, b)
			return registry.Hold(ctx, tx, b.Ref, s.Latency.Extend(HoldTime))
		})
	}
	defer func() {
		if err != nil {
			Release(ctx, pool, held)
		}
	}()
	caughtUp := func(db pgsql.DB) (ok bool, err error) {
		if !active.IsInline() {
			if goal, err = readCut(ctx, db, active); err != nil {
				return false, err
			}
		}
		return ready(ctx, db, next, goal)
	}

	if err := hold(active); err != nil {
		return err
	}
	for end := time.Now().Add(s.Latency.Extend(HoldTime)); ; {
		ok, err := caughtUp(pool)
		if ok {
			break
		}
		if err != nil || time.Now().After(end) || !backoff.Sleep(ctx, 20*time.Millisecond) {
			return cmp.Or(err, errNotReady)
		}
	}
	// Hold the shadow too. Otherwise one of its batches could lock the shadow's tables, which the switch needs, and
	// then wait for the switch.
	if next.IsShadow() {
		if err := hold(next); err != nil {
			return err
		}
	}
	drained := true
	var changed int64
	var ahead bool
	err = transactIfUnchanged(ctx, pool, active, next, func(tx pgx.Tx, builds []Build) (err error) {
		active, _ = Find(builds, active.Version)
		next, _ = Find(builds, next.Version)
		if next.IsInline() {
			if drained, err = drainForSwitch(ctx, tx, next, s.Drain); !drained || err != nil {
				return err // if err is nil, the events folded so far are committed
			}
		}
		for _, b := range []Build{active, next} {
			if err := registry.Fence(ctx, tx, b.Ref); err != nil {
				return err
			}
		}
		if ok, err := caughtUp(tx); !ok {
			return cmp.Or(err, errNotReady)
		}
		if gaps, err := findGaps(ctx, tx, active, next); err != nil || len(gaps) > 0 {
			return cmp.Or(err, errNotReady)
		}
		if _, err := tx.Exec(ctx, pgsql.Expand(endThrottleSQL, next.Store), next.Name); err != nil {
			return err
		}
		if err := inheritFirings(ctx, tx, active, next); err != nil {
			return err
		}
		if next.IsShadow() {
			if ahead, err = isAhead(ctx, tx, next, goal); err != nil {
				return err
			}
			if changed, err = replaceRows(ctx, tx, active, next); err != nil {
				return err
			}
			return replace(ctx, tx, active, next)
		}
		return activate(ctx, tx, builds, active, next)
	})
	if err == nil && !drained {
		return errNotReady
	}
	if err == nil {
		s.logMerge(active, changed, ahead)
	}
	return err
}

// endThrottleSQL removes the rate limit when a rebuild ends. The limit applies to inactive builds, so it would slow
// down the version that has just retired, which older replicas still read.
const endThrottleSQL = `UPDATE {schema}.projection_versions SET throttle = 0 WHERE consumer = $1 AND throttle > 0`

// Release lets the workers of held builds continue after a switch or installation has failed. It works even if ctx has
// ended.
func Release(ctx context.Context, pool *pgxpool.Pool, held []Build) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), HoldTime)
	defer cancel()
	for _, b := range held {
		_ = registry.Fence(ctx, pgsql.ReadCommitted(pool), b.Ref) // a hold also expires by itself
	}
}

// transactIfUnchanged calls f under [Lock] if the switch from active to next is still wanted. Otherwise it returns
// errNotReady.
func transactIfUnchanged(ctx context.Context, pool *pgxpool.Pool, active, next Build, f func(pgx.Tx, []Build) error) error {
	return transactOnce(ctx, pool, next.Store, next.Name, func(tx pgx.Tx, builds []Build) error {
		a, _ := ActiveOf(builds)
		n, _ := Find(builds, next.Version)
		activeIsBack := a.Live && n.Intent == Auto && n.Number() < a.Version
		if a.Generation != active.Generation || n.Generation != next.Generation || n.Intent != next.Intent || n.State != "running" || activeIsBack {
			return errNotReady
		}
		return f(tx, builds)
	})
}

// activate retires the active version and points readers at next.
func activate(ctx context.Context, tx pgx.Tx, builds []Build, active, next Build) error {
	if err := switchMirrors(ctx, tx, active, next); err != nil {
		return err
	}
	if err := update(ctx, tx, active.Ref, "role = 'retired', retired_at = clock_timestamp(), "+restartWorkers); err != nil {
		return err
	}
	if !next.IsView() { // an inactive handler version never overtakes the active one, so its target may be out of reach
		next.Target = min(next.Target, max(active.Target, 0))
	}
	if err := update(ctx, tx, next.Ref, "role = 'active', intent = 'auto', target = $3, problem = '', rate = 0, "+restartWorkers, next.Target); err != nil {
		return err
	}
	for _, b := range builds {
		var err error
		if b.IsShadow() {
			err = Discard(ctx, tx, b)
		} else if next.Intent == Requested && next.Version < active.Version && b.Version > next.Version {
			err = update(ctx, tx, b.Ref, "intent = 'rejected'") // otherwise the higher version, which is still deployed, would become active again
		}
		if err != nil {
			return err
		}
	}
	if err := stopSharing(ctx, tx, active, next); err != nil {
		return err
	}
	if err := next.retryNow(ctx, tx, nil); err != nil {
		return err
	}
	return next.ddl(ctx, tx, active.Version, "grants", "publish")
}

// redeployed reports whether b was deployed again after [stopSharing] paused it, and still has its tables.
func (b Build) redeployed() bool {
	return b.Live && b.Intent == Auto && !b.Overwritten && b.State == "paused" && registry.NoteOf(b.Reason) == registry.Replaced
}

// stopSharing pauses the formerly active version if it could write to the tables of next. That is possible only if it
// declares no Tables, so that the two versions do not have separate copies.
func stopSharing(ctx context.Context, tx pgx.Tx, former, next Build) error {
	if !next.hasStorage() {
		if former.hasStorage() || former.Overwritten || next.Claimed == nil || len(next.Claimed) > 0 {
			return nil
		}
		return registry.SetPaused(ctx, tx, former.Ref, true, registry.Replaced.With(next.String()+", which may use the same tables"))
	}
	names := next.Tables
	if next.IsView() {
		names = []string{next.Name}
	}
	var taken bool // an existing table has the name that an SQL view of next needs
	err := tx.QueryRow(ctx, `
SELECT EXISTS (SELECT FROM unnest($2::text[]) t JOIN pg_class c ON c.oid = to_regclass(format('%I.%I', $1::text, t)) WHERE c.relkind <> 'v')`,
		next.Home, names).Scan(&taken)
	if err != nil || !taken {
		return err
	}
	return Overwrite(ctx, tx, next.Ref)
}

// replaceRows gives the active version the rows of its shadow. For a view, it returns how many that changes.
func replaceRows(ctx context.Context, tx pgx.Tx, active, shadow Build) (changed int64, _ error) {
	if active.IsView() {
		return merge(ctx, tx, active, shadow)
	}
	return 0, shadow.ddl(ctx, tx, active.Version, "grants", "swap", "publish")
}

// replace gives the active version the checkpoints and dead letters of its shadow, and deletes the shadow.
func replace(ctx context.Context, tx pgx.Tx, active, shadow Build) error {
	if err := registry.CopyProgress(ctx, tx, shadow.Ref, active.Ref); err != nil {
		return err
	}
	if err := active.deadLetters().ReplaceWith(ctx, tx, shadow.deadLetters()); err != nil {
		return err
	}
	if err := active.retryNow(ctx, tx, nil); err != nil {
		return err
	}
	if err := update(ctx, tx, active.Ref, "problem = '', "+restartWorkers); err != nil {
		return err
	}
	if err := inheritMarks(ctx, tx, active); err != nil {
		return err
	}
	return Discard(ctx, tx, shadow)
}

// inheritFirings keeps a window from firing twice across a switch. If the active build has fired a window that is still
// open in next, the status and the number of firings are copied to next. This can happen although both builds have the
// same checkpoint, because the active build may have run some callbacks of the following event. The caller has fenced
// both builds.
func inheritFirings(ctx context.Context, tx pgx.Tx, active, next Build) error {
	if !active.IsWindow() || !next.IsWindow() {
		return nil
	}
	if missing, err := pgsql.MissingTable(ctx, tx, active.Storage(), active.Name); err != nil || missing != "" {
		return err
	}
	var sameTenant string
	if tenants, err := tenantsql.HasTenants(ctx, tx, active.Store); err != nil {
		return err
	} else if tenants {
		sameTenant = " AND a.tenant = n.tenant"
	}
	_, err := tx.Exec(ctx, fmt.Sprintf(`
UPDATE %s n SET window_firings = a.window_firings, window_status = a.window_status FROM %s a
 WHERE n.window_status = 'open' AND a.window_status <> 'open' AND a.window_firings > n.window_firings
   AND (a.key, a.window_start, a.window_end) = (n.key, n.window_start, n.window_end)`,
		pgsql.Quote(next.Storage(), next.Name), pgsql.Quote(active.Storage(), active.Name))+sameTenant)
	return err
}
