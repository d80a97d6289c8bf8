package sagamanager

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/finding"
	"github.com/daybook-go/daybook/internal/base/safetext"
	"github.com/daybook-go/daybook/internal/saga/flow"
	"github.com/daybook-go/daybook/internal/saga/store"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga"
)

// Schema names the PostgreSQL schema of a store. The zero value means "daybook".
type Schema string

// Install calls [Schema.Install] for the default schema, "daybook".
func Install(ctx context.Context, pool *pgxpool.Pool, definitions ...saga.Definition) error {
	return Schema("").Install(ctx, pool, definitions...)
}

// Install registers sagas in the store, and leaves existing checkpoints unchanged. It needs a role that may write to the
// schema, and is safe to call from many processes at once. A new saga processes all stored events unless it is declared
// with [saga.FromNow].
//
// Install rejects invalid definitions. It fails if the store is missing or needs a migration.
func (s Schema) Install(ctx context.Context, pool *pgxpool.Pool, definitions ...saga.Definition) error {
	return s.InstallWith(ctx, pool, InstallConfig{}, definitions...)
}

// InstallConfig adds checks to [Schema.InstallWith]. App.Migrate applies both RequireStart and RefuseRename.
type InstallConfig struct {
	// RequireStart refuses a new saga that stored events would start, unless it is declared with [saga.FromNow] or
	// [saga.FromBeginning].
	RequireStart bool
	// RefuseRename refuses a new saga if an installed one may read its start events, is not retired, and is missing from
	// the definitions. A renamed saga would send its commands twice.
	RefuseRename bool
	// Accept is Config.Accept. With "renamed-saga:NAME", the installed saga NAME belongs to another application.
	Accept []string
	// DryRun runs the checks and installs nothing.
	DryRun bool
}

// InstallWith is [Schema.Install] with the checks that cfg selects. A failed check is a [*saga.DefinitionError].
func (s Schema) InstallWith(ctx context.Context, pool *pgxpool.Pool, cfg InstallConfig, definitions ...saga.Definition) error {
	errs := service.ConfigErrors{Prefix: "saga: install: "}
	names, versions := groupByName(&errs, definitions)
	if err := errs.Err(); err != nil {
		return err
	}
	slices.Sort(names)
	schema := cmp.Or(string(s), pgsql.DefaultSchema)
	// Each statement must see what it has waited for, whatever the role's default isolation.
	tx, err := pool.BeginTx(ctx, pgsql.MaintenanceTx())
	if err != nil {
		return fmt.Errorf("saga: install: %w", err)
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(ctx)) }() // after the commit it does nothing
	if _, err := tx.Exec(ctx, "SELECT pg_advisory_xact_lock($1)", pgsql.LockKey("daybook saga install\x00"+schema)); err != nil {
		return fmt.Errorf("saga: install: %w", err)
	}
	// Checks and waits come first: the writes lock rows that running managers need.
	starts := make([]eventstore.Position, len(names))
	for n, name := range names {
		starts[n], err = startPosition(ctx, tx, store.Store{Schema: schema, Saga: name}, versions, cfg)
		if _, refused := errors.AsType[*saga.DefinitionError](err); err != nil && !refused {
			return err
		}
		errs.Add(err)
	}
	if err := errs.Err(); err != nil || cfg.DryRun {
		return err
	}
	for n, name := range names {
		st := store.Store{Schema: schema, Saga: name}
		err := st.Register(ctx, tx, starts[n])
		if err == nil {
			err = st.Announce(ctx, tx, versions[name])
		}
		if err != nil {
			return err
		}
	}
	if err := pgsql.Commit(ctx, tx); err != nil {
		return fmt.Errorf("saga: install: %w", err)
	}
	return nil
}

// notInstalled reports that a saga cannot run because its tables or its registration are missing from the store.
func notInstalled(st store.Store, missing string) error {
	return fmt.Errorf("saga: %q: %s in schema %q: call App.Migrate first", st.Saga, missing, st.Schema)
}

func isInstalled(ctx context.Context, db pgsql.DB, st store.Store) (bool, error) {
	ok, err := st.Registered(ctx, db)
	switch {
	case pgsql.IsMissing(err):
		return false, notInstalled(st, "the saga tables are missing")
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return false, fmt.Errorf("saga: check %q: the role may not read the store: grant it the privileges in the store's grants file: %w", st.Saga, err)
	case err != nil:
		return false, fmt.Errorf("saga: check %q: %w", st.Saga, err)
	}
	return ok, nil
}

// checkRename rejects a new saga if an active installed saga may read its start events and is missing from all. After a
// rename, both names would process those events during a rolling deployment or after a rollback.
func checkRename(ctx context.Context, db pgsql.DB, st store.Store, all map[string][]flow.Parts, accept []string) error {
	installed, err := store.ListInstalled(ctx, db, st.Schema)
	if err != nil {
		return fmt.Errorf("saga: list the installed sagas: %w", err)
	}
	newest := all[st.Saga][len(all[st.Saga])-1]
	starts := func(eventType string) bool { return slices.Contains(newest.StartTypes, eventType) }
	for _, old := range installed {
		renamed := []finding.Finding{{Code: "renamed-saga", Subject: old.Name}}
		finding.Accept(renamed, accept)
		if all[old.Name] == nil && !old.Retired && !renamed[0].Accepted && (len(old.Types) == 0 || slices.ContainsFunc(old.Types, starts)) {
			return &saga.DefinitionError{
				Saga: st.Saga, Version: newest.Version(),
				Reason: fmt.Sprintf("it is new while the installed %q is not registered, and a renamed saga would send its commands twice", old.Name),
				Remedy: fmt.Sprintf("keep the name %q, or run `%s` if that saga was removed; "+
					"if it belongs to another application, add %q to Config.Accept", old.Name, safetext.Command("daybook saga retire %s", old.Name), renamed[0].ID()),
			}
		}
	}
	return nil
}

// startPosition returns the first checkpoint of a saga. It is zero for one that is already installed.
func startPosition(ctx context.Context, tx pgx.Tx, st store.Store, all map[string][]flow.Parts, cfg InstallConfig) (start eventstore.Position, err error) {
	if ok, err := isInstalled(ctx, tx, st); ok || err != nil {
		return start, err
	}
	versions := all[st.Saga]
	if cfg.RefuseRename {
		if err := checkRename(ctx, tx, st, all, cfg.Accept); err != nil {
			return start, err
		}
	}
	switch declared := flow.StartOf(versions); {
	case declared == flow.FromNow && !cfg.DryRun:
		return st.AwaitHead(ctx, tx)
	case declared != 0 || !cfg.RequireStart:
		return start, nil
	}
	newest := versions[len(versions)-1]
	found, err := st.FindEvent(ctx, tx, newest.StartTypes)
	if found == "" {
		return start, err
	}
	return start, &saga.DefinitionError{
		Saga: st.Saga, Version: newest.Version(),
		Reason: fmt.Sprintf("it is new, and would send commands for the %q events that are already stored", found),
		Remedy: "write app.Sagas(saga.FromNow(definition)) to ignore them, or app.Sagas(saga.FromBeginning(definition)) to process them",
	}
}
