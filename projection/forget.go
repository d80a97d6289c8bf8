package projection

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/privacy/personal"
	"github.com/daybook-go/daybook/internal/projection/handlertx"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/worker/consumer"
)

// erasureOf returns the method by which d erases personal data, or "" if it reads no personal fields.
func erasureOf(d *definition) string {
	switch {
	case d.onForget != nil:
		return versions.EraseByCallback
	case d.eventTable() != nil:
		return versions.EraseNothing
	case !d.personal:
		return ""
	case d.ordered && d.bulk == nil: // a window with OnFire
		return versions.EraseExceptEffects
	}
	return versions.EraseByRebuild
}

// receivesPersonal reports whether the code of d receives events with personal fields.
func receivesPersonal(d *definition, catalog *eventstore.Catalog) bool {
	return d.eventTable() == nil && slices.ContainsFunc(d.types, func(name string) bool {
		t, ok := inner.Of(catalog).GoType(name)
		return ok && personal.Has(t)
	})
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
	erase := func(tx pgx.Tx, b versions.Build, stored string) error {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		subject := stored
		if tenant, short, _ := tenancy.Split(stored); s.tenants {
			ctx, subject = tenancy.AsWorker(ctx, tenant), short
		}
		d := s.definitionOf(b)
		if idle, err := d.forget(ctx, tx, b, subject); err != nil || !idle {
			return err
		}
		return versions.NoteIdleCallback(ctx, tx, b, stored, d.personal)
	}
	s.tasks.Go(ctx, "projection: forgetting", func() (err error) {
		for _, b := range builds {
			err = errors.Join(err, versions.EraseWith(ctx, s.conns.Work, b, erase))
		}
		return err
	})
}

// forget runs OnForget with the context and transaction that a handler of b would get. idle is true if OnForget has not
// used the transaction.
func (d *definition) forget(ctx context.Context, tx pgx.Tx, b versions.Build, subject string) (idle bool, err error) {
	defer consumer.Recover(&err, "projection: OnForget of projection ", b.Name)
	if b.Role != versions.Active {
		ctx = replay.Mark(ctx)
	}
	h := d.applier.(*handlers)
	var schema string
	if len(d.tables) > 0 {
		schema = b.Storage()
		if _, err := handlertx.Enter(ctx, tx, h.store, schema, !h.global); err != nil {
			return false, err
		}
	}
	tap := handlertx.NewTap(tx)
	err = tap.Distinguish(ctx, subject, func() (err error) {
		session, ctx, guarded := handlertx.Open(ctx, tap, h.tag(schema))
		session.Confine(handlertx.Scope{Tenant: tenancy.Worker(ctx), Global: h.global})
		before := session.Uses()
		if err = d.onForget(ctx, guarded, subject); err == nil {
			idle = session.Uses() == before
			session.Release()
		}
		return cmp.Or(session.Err(), err)
	})
	return idle, err
}

// runTapped calls runAll through a [handlertx.Tap], which observes the handlers' statements for the sake of erasures.
// It keeps erased values from colliding in unique indexes, and records which read models the handlers read.
func (p *handlerPlan) runTapped(ctx context.Context, tx pgx.Tx) error {
	tap := handlertx.NewTap(tx)
	if err := p.runDistinct(ctx, tap); err != nil {
		return err
	}
	if p.h.guard == nil {
		return p.h.reads.Record(ctx, tap, nil)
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
		if err := tap.Distinguish(ctx, part.event.ID.String(), func() error {
			return run(decoded{index: part.index, event: part.event, payload: tap.Payload(part.payload)})
		}); err != nil {
			return err
		}
	}
	return run(p.parts[from:]...)
}
