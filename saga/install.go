package saga

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
	"github.com/daybook-go/daybook/saga/internal/store"
)

// Schema names the PostgreSQL schema of a store; the zero value stands for "daybook".
type Schema string

// Install is [Schema.Install] for the store in "daybook".
func Install(ctx context.Context, pool *pgxpool.Pool, definitions ...Definition) error {
	return Schema("").Install(ctx, pool, definitions...)
}

// Install registers sagas in the store, so that they begin to read; what is there already stays as it is. It creates no
// tables, which postgres.Migrate does, needs a role that may write to the store's schema, and is safe from many processes at
// once. A manager registers no saga, so programs call Install where they migrate. A new saga processes all stored events
// unless it is declared with [FromNow].
//
// A version that is newer than all before is the newest of its saga from the commit of Install on, or from when a manager
// that has it runs: from then on events are taken only by programs that have it, and until one runs they wait; see
// [Operator.Withdraw]. So call Install when such a program is about to run, and before anything appends what it alone reads.
//
// Definitions that are not valid are refused. The error is a [*NotInstalledError] when the store itself is missing or old.
func (s Schema) Install(ctx context.Context, pool *pgxpool.Pool, definitions ...Definition) error {
	return s.InstallWith(ctx, pool, InstallConfig{}, definitions...)
}

// InstallConfig adds checks to [Schema.InstallWith]. App.Migrate applies both RequireStart and RefuseRename.
type InstallConfig struct {
	// RequireStart refuses a new saga that stored events would start, unless it is declared with [FromNow] or
	// [FromBeginning].
	RequireStart bool
	// RefuseRename refuses a new saga if an installed one may read its start events, is not retired, and is missing from
	// the definitions. A renamed saga would send its commands twice.
	RefuseRename bool
	// DryRun runs the checks and installs nothing.
	DryRun bool
}

// InstallWith is [Schema.Install] with the checks that cfg selects. A failed check is a [*DefinitionError].
func (s Schema) InstallWith(ctx context.Context, pool *pgxpool.Pool, cfg InstallConfig, definitions ...Definition) error {
	faults := service.ConfigErrors{Prefix: "saga: install: "}
	names, versions := groupByName(&faults, definitions)
	if err := faults.Err(); err != nil {
		return err
	}
	slices.Sort(names)
	schema := cmp.Or(string(s), pgsql.DefaultSchema)
	// Each statement must see what it has waited for, whatever the role's default isolation.
	tx, err := pool.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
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
		if _, refused := errors.AsType[*DefinitionError](err); err != nil && !refused {
			return err
		}
		faults.Add(err)
	}
	if err := faults.Err(); err != nil || cfg.DryRun {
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
	if err := tx.Commit(ctx); err != nil {
		return fmt.Errorf("saga: install: %w", err)
	}
	return nil
}

const (
	missingTables = "the store's tables of sagas are not there"
	missingRows   = "it is not registered in the store"
)

// NotInstalledError names a saga that cannot run, because something is missing in the store.
type NotInstalledError struct {
	Schema, Saga, Missing string
}

// Error says what is missing, and what to call.
func (e *NotInstalledError) Error() string {
	if e.Missing == missingTables {
		return fmt.Sprintf("saga: %q: %s in schema %q: call postgres.Migrate or run `daybook migrate` first", e.Saga, e.Missing, e.Schema)
	}
	return fmt.Sprintf("saga: %q: %s in schema %q: call saga.Install or App.Migrate where the program migrates", e.Saga, e.Missing, e.Schema)
}

// registered reports whether a saga is installed.
func registered(ctx context.Context, db pgsql.DB, st store.Store) (bool, error) {
	ok, err := st.Registered(ctx, db)
	switch {
	case pgsql.IsMissing(err):
		return false, &NotInstalledError{st.Schema, st.Saga, missingTables}
	case pgsql.Is(err, pgsql.InsufficientPrivilege):
		return false, fmt.Errorf("saga: check %q: the role may not read the store: grant it what the store's grants file lists: %w", st.Saga, err)
	case err != nil:
		return false, fmt.Errorf("saga: check %q: %w", st.Saga, err)
	}
	return ok, nil
}
