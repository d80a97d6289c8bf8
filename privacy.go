package daybook

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/evolution/upcast"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/privacy/personal"
)

// checkPersonal reports invalid privacy tags, and saga states and commands that would store a personal field of an event
// unencrypted. It also records whether the App needs keys. Aggregate states and views need no tags: an erasure
// recomputes them.
func (a *App) checkPersonal() error {
	w := &a.wiring
	var errs []error
	var events []reflect.Type
	checked := map[reflect.Type]bool{}
	checkTags := func(kind, name string, t reflect.Type) {
		if err := personal.CheckTags(t); err != nil && !checked[t] {
			errs = append(errs, fmt.Errorf("%s %q: %w; give an unrelated tag another key", kind, name, err))
		}
		checked[t] = true
	}
	personalTypes := func(c *eventstore.Catalog, names []string) (types []reflect.Type) {
		for _, name := range names {
			t, _ := c.GoType(name)
			if checkTags("event", name, t); personal.Has(t) {
				types = append(types, t)
			}
		}
		return types
	}
	check := func(kind, name string, chain *upcast.Chain, sources []reflect.Type) {
		checkTags(kind, name, chain.GoType())
		if _, taggable := chain.Codec().(personal.Locator); taggable {
			w.needsKeys = w.needsKeys || personal.Has(chain.GoType())
			for _, err := range personal.CheckNames(chain.GoType(), sources) {
				errs = append(errs, fmt.Errorf("%s %q: %w", kind, name, err))
			}
		}
	}
	for _, r := range w.aggregates {
		events = append(events, personalTypes(r.events, r.events.Types())...)
	}
	for _, p := range w.projections() {
		if c := p.Catalog(); c != nil {
			events = append(events, personalTypes(c, c.Types())...)
		}
	}
	for _, d := range w.sagas {
		if isNil(d) {
			continue
		}
		if parts, err := d.Parts(); err == nil {
			read := personalTypes(parts.Events, parts.Types())
			if events = append(events, read...); parts.State != nil {
				check("saga", d.Name(), parts.State, read)
			}
		}
	}
	commands := a.bus.StoredTypes()
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		check("command", name, commands[name], events)
	}
	w.needsKeys = w.needsKeys || len(events) > 0
	return errors.Join(errs...)
}

// openExistingKeys opens the privacy keys, so that Migrate can build inline views from encrypted events. It returns nil
// if no keys exist or none are configured, because most migrations decrypt nothing.
func (a *App) openExistingKeys(ctx context.Context, pool *pgxpool.Pool) (*privacy.Keys, error) {
	if len(a.wiring.inline) == 0 {
		return nil, nil
	}
	if _, root, err := (keyring.Table{DB: pool, Schema: a.cfg.Schema}).Root(ctx); root == nil {
		return nil, err
	}
	keys, err := a.openKeys(ctx, pool)
	if errors.Is(err, privacy.ErrNoKeys) {
		return nil, nil
	}
	return keys, err
}

// openKeys opens the privacy keys. It returns nil if they are neither needed nor configured.
func (a *App) openKeys(ctx context.Context, pool *pgxpool.Pool) (*privacy.Keys, error) {
	if !a.wiring.needsKeys && a.cfg.Privacy.KMS == nil {
		return nil, nil
	}
	return privacy.Open(ctx, pool, a.cfg.Privacy)
}
