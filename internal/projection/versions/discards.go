package versions

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/parking"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// A discard is an operator's decision that a version leaves out an event. Only an operator's rebuild and a new version
// try that event again.

// addShadowWithDiscards is [addShadow] for a rebuild that no operator has asked for. The shadow leaves out the
// discarded events.
func addShadowWithDiscards(ctx context.Context, tx pgx.Tx, active Build) error {
	if err := addShadow(ctx, tx, active); err != nil {
		return err
	}
	discards, err := active.deadLetters().ReadDiscards(ctx, tx)
	if err != nil || len(discards) == 0 {
		return err
	}
	shadow := active
	shadow.Ref = active.Shadow()
	return shadow.deadLetters().InheritDiscards(ctx, tx, active.deadLetters())
}

// repeatDiscards discards the dead letters of a shadow whose events the active version leaves out, if an erasure waits
// for that shadow. Those events were discarded after the shadow had started, or an operator has started it. It reports
// whether there were any.
func repeatDiscards(ctx context.Context, pool *pgxpool.Pool, active, shadow Build) (found bool, err error) {
	letters, err := shadow.deadLetters().DiscardedIn(ctx, pool, active.deadLetters())
	if err != nil || len(letters) == 0 {
		return false, err
	}
	var waits bool
	err = pool.QueryRow(ctx, pgsql.Expand(erasureWaitsSQL, active.Store), active.Name, active.Version).Scan(&waits)
	if err != nil || !waits {
		return false, err
	}
	by := parking.By{Actor: "erasure", Reason: "the active version has discarded this event"}
	return true, Transact(ctx, pool, shadow.Store, shadow.Name, func(tx pgx.Tx, _ []Build) error {
		for _, b := range []Build{active, shadow} { // the active version too, because that excludes an undo
			if err := registry.Fence(ctx, tx, b.Ref); err != nil {
				return err
			}
		}
		letters, err := shadow.deadLetters().DiscardedIn(ctx, tx, active.deadLetters())
		if err != nil {
			return err
		}
		for _, l := range letters {
			if _, err := shadow.deadLetters().Discard(ctx, tx, l, by); err != nil {
				return err
			}
		}
		if registry.NoteOf(shadow.Problem) != registry.EventFailed {
			return nil
		}
		return SetProblem(ctx, tx, shadow, "") // unblock stores it again if another event has failed
	})
}

// shadowsAtDiscards returns the marked shadows that have failed on a discarded event, possibly before the erasure began.
// They need no operator, because [repeatDiscards] lets them continue.
func shadowsAtDiscards(ctx context.Context, db pgsql.DB, store string, marked []Unerased) (map[registry.Ref]bool, error) {
	found := map[registry.Ref]bool{}
	for _, u := range marked {
		if !u.IsShadow() {
			continue
		}
		shadow := Build{Ref: registry.Ref{Store: store, Name: u.Name, Version: u.Version}}
		active := parking.Owner{Schema: store, Consumer: u.Name, Version: u.Number()}
		letters, err := shadow.deadLetters().DiscardedIn(ctx, db, active)
		if err != nil {
			return nil, err
		}
		found[shadow.Ref] = len(letters) > 0
	}
	return found, nil
}

// erasureWaitsSQL also looks at the shadow, which keeps its marks when the active version is cleaned in place.
const erasureWaitsSQL = `
SELECT EXISTS (SELECT FROM {schema}.projection_erasures m JOIN {schema}.erasures e USING (subject)
                WHERE m.consumer = $1 AND m.version IN ($2::int, -$2::int) AND e.completed_at IS NULL)`

// AddDiscards makes the installed versions and their shadows leave out events of a tenant that have yet to be stored. The
// discards come from another store, whose builds are source. A version gets those of the same version there. The active
// version also gets those of the source's active version, because the tenant must not wait for an operator if the two differ.
func AddDiscards(ctx context.Context, tx pgx.Tx, store, tenant string, discards []parking.Discard, source []Build) error {
	byName := map[string][]parking.Discard{}
	for _, d := range discards {
		byName[d.Consumer] = append(byName[d.Consumer], d)
	}
	batch := &pgx.Batch{}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		builds, err := Lock(ctx, tx, store, name)
		if err != nil {
			return err
		}
		active, _ := ActiveOf(builds)
		wasActive, _ := ActiveOf(Named(source, name))
		for _, b := range builds {
			if err := registry.Fence(ctx, tx, b.Ref); err != nil {
				return err
			}
			for _, d := range byName[name] {
				if d.Version == b.Number() || d.Version == wasActive.Version && b.Number() == active.Version {
					b.deadLetters().AddDiscard(batch, tenant, d)
				}
			}
		}
	}
	return tx.SendBatch(ctx, batch).Close()
}
