package projection

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/internal/projection/mirror"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/demand"
)

// Change is the present state of one row of a view, or its absence.
type Change[K comparable, S any] struct {
	// ID identifies the row in the target. It has 32 hexadecimal digits, and derives from Tenant and Key.
	ID string
	// Tenant is empty in a store without tenants, and for a global view.
	Tenant string
	Key    K
	// State is the whole row. It is zero if Deleted is set.
	State S
	// Deleted may also be set for a row that the target has never had.
	Deleted bool
	// Revision rises with each call, also across switches and moves. It derives from the database's clock, and is below
	// 2^53. A target that ignores lower revisions is safe from a request that lands after its timeout.
	Revision int64
}

// Mirror keeps another system, such as a search index or a cache, equal to the active version of a view. Register it with
// App.Mirror. It is safe for concurrent use, and several Apps or shards may share it.
type Mirror struct {
	name  string
	view  *untypedView
	apply func(context.Context, []Change[any, any]) error // each State is a *S
}

// NewMirror returns a mirror that passes the present rows of view to apply, and then those that change. It reads no
// event. States of a row may be skipped or repeated, but the last one always arrives.
//
// apply must replace whole documents, and return nil only when the target has applied the batch. It gets one call at a
// time for each store, with at most 500 distinct rows or about 4 MiB. Its context ends after [Config.Timeout]. An error or
// a panic is retried for ever, and delays no command or view. A batch that fails is halved, so a row that the target
// rejects delays no other.
//
// The name is stored. It has 1 to 48 of a-z, 0-9, _ and -, a letter first. A program that runs two versions of the
// view registers a mirror of the same name for each.
func NewMirror[K comparable, S any](name string, view View[K, S], apply func(ctx context.Context, batch []Change[K, S]) error) *Mirror {
	m := &Mirror{name: name, view: view.untyped()}
	if apply == nil {
		return m
	}
	m.apply = func(ctx context.Context, changes []Change[any, any]) error {
		batch := make([]Change[K, S], len(changes))
		for i, c := range changes {
			batch[i] = Change[K, S]{ID: c.ID, Tenant: c.Tenant, Key: c.Key.(K), State: *c.State.(*S), Deleted: c.Deleted, Revision: c.Revision}
		}
		return apply(ctx, batch)
	}
	return m
}

// Name returns the name that was passed to [NewMirror].
func (m *Mirror) Name() string { return m.name }

// View identifies the view that was passed to [NewMirror].
func (m *Mirror) View() Named { return m.view }

func (m *Mirror) ref() mirror.Ref { return mirror.Ref{Store: m.view.ConsumerRef().Store, Name: m.name} }

func (m *Mirror) wrap(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("projection: mirror %q: %w", m.name, err)
}

// mirrorNameForm allows dashes, because users write no SQL with a mirror's name.
var mirrorNameForm = regexp.MustCompile(`^[a-z][a-z0-9_-]{0,47}$`)

func (m *Mirror) validate() error {
	switch {
	case m == nil || m.view == nil:
		return errors.New("projection: a mirror is nil or zero: make it with NewMirror")
	case m.apply == nil:
		return m.wrap(errors.New("its function is nil: pass one that writes to the target"))
	case !mirrorNameForm.MatchString(m.name):
		return m.wrap(fmt.Errorf("field Name: %q: want 1 to 48 of a-z, 0-9, _ and -, a letter first", m.name))
	}
	return nil
}

// InstallMirror registers a mirror whose view is installed. The mirror then starts with a copy of all rows. It is
// idempotent, and safe to call from several processes at once.
func (internals) InstallMirror(ctx context.Context, pool *pgxpool.Pool, m *Mirror) error {
	if err := m.validate(); err != nil {
		return err
	}
	view := m.view.ConsumerRef()
	// An installed mirror takes no lock, so that starting a process does not wait for a running switch.
	if done, err := m.isInstalled(ctx, pool); done || err != nil {
		return m.wrap(err)
	}
	var repaired bool
	err := versions.Transact(ctx, pool, view.Store, view.Name, func(tx pgx.Tx, builds []versions.Build) error {
		own, found := versions.Find(builds, view.Version)
		if !found {
			return &NotInstalledError{view.Name, view.Version, missingRow}
		}
		active, _ := versions.ActiveOf(builds)
		if err := versions.CheckMirror(m.name, active, own); err != nil {
			return err
		}
		if done, err := m.isInstalled(ctx, tx); done || err != nil {
			return err
		}
		isNew, err := m.ref().Attach(ctx, tx, view.Name, active.MirrorTable())
		if repaired = !isNew; repaired && err == nil {
			_, err = m.isInstalled(ctx, tx) // another view may have taken the name meanwhile
		}
		return err
	})
	if repaired && err == nil {
		slog.WarnContext(ctx, "projection: a mirror had lost its triggers, and sends all rows again; its target may keep rows that were deleted meanwhile",
			"mirror", m.name, "remedy", "when the copy has ended, delete the rows with an earlier Revision")
	}
	return m.wrap(err)
}

func (m *Mirror) isInstalled(ctx context.Context, db pgsql.DB) (bool, error) {
	views, err := mirror.Views(ctx, db, m.ref().Store)
	if views[m.name] == "" {
		return false, err
	}
	if err := mirror.CheckView(views[m.name], m.view.name); err != nil {
		return false, err
	}
	return m.ref().IsAttached(ctx, db)
}

// Resend makes the workers send every row again, for example to refill an emptied index. It does not wait for them, and
// removes nothing from the target. With shards, call it with the pool of each.
func (m *Mirror) Resend(ctx context.Context, pool *pgxpool.Pool) error {
	if err := m.validate(); err != nil {
		return err
	}
	found, err := m.ref().StartCopy(ctx, pgsql.ReadCommitted(pool))
	if !found {
		return m.wrap(cmp.Or(err, mirror.ErrNotInstalled))
	}
	m.ref().Hurry(ctx, &demand.Asker{DB: pool, Schema: m.ref().Store})
	return nil
}
