package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/flow"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// Retire stops a saga or reactor permanently, even in processes that still register it. Commands that it has already sent
// are still executed, and its history stays. Retire is refused while the saga has unfinished instances or dead letters.
func (o Operator) Retire(ctx context.Context, saga string) error {
	if err := cmp.Or(o.validate(), check.That(flow.NameForm.MatchString(saga), "saga", saga, "is not a saga name", "pass the name of an installed saga")); err != nil {
		return err
	}
	st := store.Store{Schema: o.settings().schema, Saga: saga}
	return o.write(ctx, "retire", func(tx pgx.Tx) error {
		if err := st.Retire(ctx, tx, o.Actor, o.Reason); err != nil { // pause first, so that no instance starts after the check
			return err
		}
		all, err := store.ListInstalled(ctx, tx, st.Schema)
		switch n := slices.IndexFunc(all, func(s store.Installed) bool { return s.Name == saga }); {
		case err != nil:
			return err
		case n < 0:
			return refusedError("retire", "no saga %q is installed", saga)
		case all[n].Unfinished:
			return refusedError("retire", "%q has unfinished instances or dead letters: finish or cancel them while a process registers it", saga)
		}
		return nil
	})
}

// Installed describes a saga or reactor: its Name, the event Types that it reads (empty for a reactor), whether it is
// Retired, and whether it has Unfinished instances or dead letters.
type Installed = store.Installed

// ListInstalled returns the sagas and reactors of a store, ordered by name. Only the option [InSchema] applies.
func ListInstalled(ctx context.Context, db *pgxpool.Pool, opts ...ExplainOption) ([]Installed, error) {
	schema := applyOptions(opts).schema
	all, err := store.ListInstalled(ctx, db, schema)
	return all, wrapError("list the installed sagas", schema, err)
}
