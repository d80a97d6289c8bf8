package projection

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/consumer"
	"github.com/daybook-go/daybook/internal/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/versions"
	"github.com/daybook-go/daybook/internal/worker/handlertx"
)

// erasureOf returns the method by which d erases personal data, or "" if it reads no personal fields.
func erasureOf(d *definition, catalog *eventstore.Catalog) string {
	if d.onForget != nil {
		return versions.EraseByCallback
	}
	if d.eventTable() != nil {
		return versions.EraseNothing
	}
	for _, name := range d.types {
		switch t, ok := catalog.GoType(name); {
		case !ok || !personal.Has(t):
		case d.ordered && d.bulk == nil: // a window with OnFire
			return versions.EraseExceptEffects
		default:
			return versions.EraseByRebuild
		}
	}
	return ""
}

// forget calls OnForget for pending erasures, on one connection.
func (s *supervisor) forget(ctx context.Context, builds []versions.Build) {
	builds = slices.DeleteFunc(slices.Clone(builds), func(b versions.Build) bool {
		d := s.definitionOf(b)
		return d == nil || d.onForget == nil
	})
	if len(builds) == 0 {
		return
	}
	erase := func(tx pgx.Tx, b versions.Build, subject string) error {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		if tenant, short, _ := tenancy.Split(subject); s.tenants {
			ctx, subject = tenancy.AsWorker(ctx, tenant), short
		}
		return s.definitionOf(b).forget(ctx, tx, b, subject)
	}
	s.tasks.Go(ctx, "projection: forgetting", func() (err error) {
		for _, b := range builds {
			err = errors.Join(err, versions.EraseWith(ctx, s.conns.Work, b, erase))
		}
		return err
	})
}

// forget runs OnForget with the context and transaction that a handler of b would get.
func (d *definition) forget(ctx context.Context, tx pgx.Tx, b versions.Build, subject string) (err error) {
	defer consumer.Recover(&err, "projection: OnForget of projection ", b.Name)
	if b.Role != versions.Active {
		ctx = replay.Mark(ctx)
	}
	var schema string
	if len(d.tables) > 0 {
		schema = b.Storage()
		if _, err := handlertx.Enter(ctx, tx, schema); err != nil {
			return err
		}
	}
	tap := handlertx.NewTap(tx)
	return tap.Distinguish(ctx, subject, func() (err error) {
		session, ctx, guarded := handlertx.Open(ctx, tap, schema)
		session.Confine(handlertx.Scope{Tenant: tenancy.Worker(ctx), Tables: handlertx.Qualify(schema, d.tables)})
		if err = d.onForget(ctx, guarded, subject); err == nil {
			session.Release()
		}
		return cmp.Or(session.Err(), err)
	})
}

// runTapped calls runAll through a [handlertx.Tap], which observes the handlers' statements for the sake of erasures.
// It keeps erased values from colliding in unique indexes, and records which read models the handlers read.
func (p *handlerPlan) runTapped(ctx context.Context, tx pgx.Tx) error {
	tap := handlertx.NewTap(tx)
	if err := p.runDistinct(ctx, tap); err != nil {
		return err
	}
	if p.h.guard == nil || p.h.guard.Pool == nil || p.h.inline {
		return p.h.reads.Record(ctx, tap, tx)
	}
	return p.h.reads.Record(ctx, tap, p.h.guard.Pool)
}

// runDistinct runs the handlers. If erased values violate a constraint, it runs them again and gives each erased event
// distinct placeholder values.
func (p *handlerPlan) runDistinct(ctx context.Context, tap *handlertx.Tap) error {
	erased := func(part decoded) bool { return personal.HasErased(part.event.Data) }
	if !slices.ContainsFunc(p.parts, erased) {
		return p.runAll(ctx, tap)
	}
	if constraint, err := tap.Try(ctx, func() error { return p.runAll(ctx, tap) }); constraint == "" {
		return err
	}
	run := func(parts ...decoded) error { return (&handlerPlan{p.Spans, p.h, p.events, parts}).runAll(ctx, tap) }
	from := 0
	for i, part := range p.parts {
		if !erased(part) {
			continue
		}
		if err := run(p.parts[from:i]...); err != nil {
			return err
		}
		from = i + 1
		if err := tap.Distinguish(ctx, part.event.ID.String(), func() error { return run(decoded{part.index, part.event, tap.Payload(part.payload)}) }); err != nil {
			return err
		}
	}
	return run(p.parts[from:]...)
}
