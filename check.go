package daybook

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/pg/pgsql"
	"github.com/daybook-go/daybook/internal/worker/registry"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/deadletter"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/saga"
)

// seal ends registration and returns all mistakes that can be detected without a database.
func (a *App) seal() error {
	a.mu.Lock()
	a.sealed = true
	a.mu.Unlock()
	if a.pool == nil {
		return errors.New("daybook: the pool is nil: pass the result of pgxpool.New to daybook.New")
	}
	w := &a.wiring
	_, workersErr := a.newWorkers(sources{
		log:    func() projection.Source { return unopenedLog{} },
		outbox: func() outbox.Rows { return unopenedOutbox{schema: a.cfg.Schema} },
	})
	_, lettersErr := deadletter.New(a.pool, a.cfg.DeadLetters)
	inlineErr := catch(func() error { projection.Inline(w.Inline...); return nil })
	return listMistakes(a.cfg.validate(), pgsql.CheckSchema(a.cfg.Schema), w.Validate(),
		w.CheckPersonal(a.bus), a.tags(a.pool).Validate(), inlineErr, workersErr, lettersErr)
}

// unopenedLog and unopenedOutbox let constructors validate their arguments before there is a store. They are never read.
type (
	unopenedLog    struct{ projection.Source }
	unopenedOutbox struct {
		outbox.Rows
		schema string
	}
)

func (o unopenedOutbox) Schema() string { return o.schema }
func (unopenedOutbox) Partitions() int  { return 1 }

// checkInstalled reports the projections and sagas that Migrate has not installed. It applies to every role: a saga that
// starts from now would miss the events appended before its installation.
func (a *App) checkInstalled(ctx context.Context, pool *pgxpool.Pool, store *postgres.Store) error {
	errs := []error{projection.Check(ctx, pool, a.wiring.Projections()...), a.tags(pool).CheckInstalled(ctx)}
	status, err := store.Status(ctx)
	if err != nil {
		return err
	}
	for _, d := range a.wiring.Sagas {
		if !slices.ContainsFunc(status.Consumers, func(c postgres.ConsumerStatus) bool { return c.Consumer == saga.ReplyTopic(d.Name()) }) {
			errs = append(errs, fmt.Errorf("saga %q is not installed: call App.Migrate first", d.Name()))
		}
	}
	return listMistakes(errs...)
}

// appendFindings reports a relay or inline projection that is installed but not registered. Both get their input during
// an append, so they can never catch up on this App's events. They do not prevent the start, because they may be
// retired, or belong to a newer release or another application.
func (a *App) appendFindings(ctx context.Context, pool *pgxpool.Pool) (found []Finding, _ error) {
	consumers, err := registry.FedByAppends(ctx, pool, a.cfg.Schema)
	for _, c := range consumers {
		sameName := func(p projection.Definition) bool { return p.ConsumerRef().Name == c.Name }
		switch {
		case c.Kind == registry.Relay && !a.wiring.Publishes:
			found = append(found, Finding{
				Code: "events-not-published", AfterRollback: true,
				Cause:  "the store has a relay, but this App's events will never be published",
				Remedy: "call App.Publish, or run `daybook retire outbox-relay` if no topic is needed any more",
			})
		case c.Kind == registry.Inline && !slices.ContainsFunc(a.wiring.Projections(), sameName):
			found = append(found, Finding{
				Code: "inline-projection-unregistered", Subject: c.Name, AfterRollback: true,
				Cause:  fmt.Sprintf("the installed inline projection %q will miss this App's events", c.Name),
				Remedy: "pass it to App.Project in every process that appends",
			})
		}
	}
	return found, err
}

// explainDenied adds the remedy to an error about missing database privileges.
func explainDenied(err error) error {
	if pgsql.Is(err, pgsql.InsufficientPrivilege) {
		return fmt.Errorf("%w: migrate as the schema's owner, and give the service's role the privileges from `daybook grants`", err)
	}
	return err
}

// mistakes prints joined errors as a list.
type mistakes struct{ joined error }

func listMistakes(errs ...error) error {
	if joined := errors.Join(errs...); joined != nil {
		return mistakes{joined}
	}
	return nil
}

func (m mistakes) Error() string {
	return strings.ReplaceAll("daybook: cannot start:\n"+m.joined.Error(), "\n", "\n  - ")
}

func (m mistakes) Unwrap() error { return m.joined }
