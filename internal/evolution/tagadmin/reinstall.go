package tagadmin

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/internal/store/tagsql"
)

// Reinstall replaces the tags and unique keys of the writers' event types with those that they declare, computes them for
// all stored events, and enforces them. It is for development databases, where no older code appends. It returns the names
// that were not enforced before.
func (a Admin) Reinstall(ctx context.Context) (added []string, err error) {
	installed, err := a.rows(ctx, a.DB)
	if err != nil {
		return nil, err
	}
	own := slices.DeleteFunc(installed, func(r row) bool {
		return !slices.ContainsFunc(a.Writers, func(w Writer) bool { return w.Events.Contains(r.Type) })
	})
	if len(own) > 0 {
		if err := a.change(ctx, func(tx pgx.Tx) error { return a.uninstall(ctx, tx, own) }); err != nil {
			return nil, err
		}
	}
	if err := a.Install(ctx); err != nil {
		return nil, err
	}
	for _, p := range slices.CompactFunc(declaredBy(a.Writers...).sorted(), func(a, b pair) bool { return a.Name == b.Name }) {
		if err := a.Enforce(ctx, p.Name); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(own, func(r row) bool { return r.Name == p.Name && r.EnforcedAfter != nil }) {
			added = append(added, p.Name)
		}
	}
	return added, a.CatchUp(ctx, "")
}

func (a Admin) uninstall(ctx context.Context, tx pgx.Tx, rows []row) error {
	for _, r := range rows {
		if err := tagsql.DeleteName(ctx, tx, a.Schema, r.Name, r.Type); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, a.sql(`DELETE FROM {schema}.tagged_types WHERE name = $1 AND type = $2`), r.Name, r.Type); err != nil {
			return err
		}
	}
	return a.guard(ctx, tx, nil)
}
