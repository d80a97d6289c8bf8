package pgstore

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/internal/base/inner"
	"github.com/daybook-go/daybook/internal/evolution/shapecheck"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/importer"
	"github.com/daybook-go/daybook/internal/store/migrator"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/store/tenantsql"
	"github.com/daybook-go/daybook/internal/worker/logtail"
	"github.com/daybook-go/daybook/internal/worker/registry"
)

// ImportConfig adds what App and tests set to the settings of applications.
type ImportConfig struct {
	postgres.ImportConfig
	// KeepEncrypted stores a payload unchanged if it is already encrypted for this store's keyring and for its event's
	// ID. No keys need to be open, but the store must have the keys that encrypted it. `daybook import` copies them
	// first. Default false: Import decrypts such a payload and encrypts it again.
	KeepEncrypted bool
	// Origin describes the store that the events come from. `daybook import` and the moves of tenants set this field.
	Origin eventlog.Origin
}

// leftOutVersions returns the map for [importer.Writer.LeftOut], which is nil if l is.
func leftOutVersions(l *postgres.ImportLeftOut) map[eventstore.StreamID]eventstore.Version {
	if l == nil {
		return nil
	}
	known := inner.Of(l)
	if known.From == nil {
		known.From, known.Listed = map[eventstore.StreamID]eventstore.Version{}, map[eventstore.StreamID]bool{}
	}
	return known.From
}

// listLeftOut lists the events that were left out of a committed chunk, and returns their number.
func listLeftOut(l *postgres.ImportLeftOut, chunk []eventstore.RecordedEvent) (count int) {
	for i := range chunk {
		e := &chunk[i]
		if from, found := leftOutVersions(l)[e.Stream]; !found || e.Version < from {
			continue
		}
		if listed := inner.Of(l).Listed; !listed[e.Stream] {
			listed[e.Stream] = true
			l.Streams = append(l.Streams, postgres.LeftOutStream{Stream: e.ShortStream(), Tenant: tenancy.Of(&e.EventData), Version: e.Version})
		}
		l.Events++
		count++
	}
	return count
}

// Import implements [postgres.Store.Import].
func (s *Store) Import(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error], cfg ImportConfig) (result postgres.ImportResult, _ error) {
	switch {
	case events == nil:
		return result, errors.New("postgres: import: events is nil: pass an iterator, such as another store's ReadAll")
	case s.pool.held(ctx) != nil:
		return result, errors.New("postgres: import: the caller holds stream locks: call Import outside WithStreamsLocked")
	case replay.Active(ctx):
		return result, nil
	}
	w := importer.Writer{
		SQL: &s.sql.imports, Schema: s.cfg.Schema, Partitions: s.partitions, Keyring: &s.keyring, Origin: cfg.Origin,
		KeepEncrypted: cfg.KeepEncrypted, RunEffects: cfg.RunEffects, Lifecycle: (*importer.Lifecycle)(cfg.Lifecycle),
		LeftOut: leftOutVersions(cfg.LeaveOutChanged),
		Tags:    s.sql.tags, RefuseTaken: cfg.RefuseTaken, WarnOfTags: s.tagWarnings(),
	}
	if cfg.Publish {
		w.Routes = s.cfg.Routes
	}
	var hasTenants bool // read again, because `daybook import` can turn tenants on
	var sagas, subscribed []string
	if err := s.pool.QueryRow(ctx, migrator.Expand(importConsumersSQL, s.cfg.Schema)).Scan(&hasTenants, &sagas, &subscribed); err != nil {
		return result, fmt.Errorf("postgres: import: list the consumers: %w", err)
	}
	warn := sync.OnceFunc(func() { s.warnOfImport(cfg, sagas, subscribed) })
	if !hasTenants { // otherwise this may be a move, which needs no warning
		warn()
	}
	for chunk, err := range importer.Chunks(ctx, events, hasTenants, cfg.Origin) {
		if slices.ContainsFunc(chunk, func(e eventstore.RecordedEvent) bool { return !isMoved(e) }) {
			warn()
		}
		if err == nil && cfg.Origin.Before == 0 && result == (postgres.ImportResult{}) {
			shapecheck.Checker{DB: s.pool.maintenance(ctx), Schema: s.cfg.Schema, Logger: s.cfg.Logger}.WarnOfImport(ctx, chunk)
		}
		var written []eventstore.RecordedEvent
		var batch importer.Batch
		if err == nil {
			batch, err = w.Prepare(ctx, s.pool.maintenance(ctx), chunk)
		}
		if err == nil {
			err = s.retryTx(ctx, batch.Positions(), func(bool) (err error) {
				written, err = s.importChunk(ctx, w, batch)
				return err
			})
		}
		if err != nil {
			return result, fmt.Errorf("postgres: import stopped with %d events stored: %w", result.Imported+result.Skipped, err)
		}
		w.Origin.Before += int64(len(chunk))
		result.Imported += int64(len(written))
		result.Skipped += int64(len(chunk) - len(written) - listLeftOut(cfg.LeaveOutChanged, chunk))
	}
	if result.Skipped > 0 { // the import that stored them may not have been confirmed
		if err := pgsql.AwaitStandbys(ctx, s.pool); err != nil {
			return result, fmt.Errorf("postgres: import: %w", err)
		}
	}
	return result, nil
}

func isMoved(e eventstore.RecordedEvent) bool { return tenancy.Moved(&e.EventData) }

// warnOfImport logs the consumers that will react to the history, or will miss it.
func (s *Store) warnOfImport(cfg ImportConfig, sagas, subscribed []string) {
	if cfg.Origin.Before > 0 {
		return
	}
	if len(sagas) > 0 && cfg.RunEffects {
		s.cfg.Logger.Warn("daybook: installed sagas will react to imported events like new ones, because ImportConfig.RunEffects is set", "consumers", sagas)
	} else if len(sagas) > 0 {
		s.cfg.Logger.Warn("daybook: installed sagas will skip imported events: set ImportConfig.RunEffects if they must react, "+
			"or ImportOptions.RunEffects for App.Import", "consumers", sagas)
	}
	if len(subscribed) > 0 && !cfg.Publish {
		s.cfg.Logger.Warn("daybook: projections that read only a topic will miss imported events: set ImportConfig.Publish, "+
			"or ImportOptions.Publish for App.Import", "consumers", subscribed)
	}
}

// tagWarnings returns a function for [importer.Writer.WarnOfTags] that logs each warning once for each name.
func (s *Store) tagWarnings() func(delayed, duplicated []string) {
	logged := map[string][]string{}
	warn := func(message string, names []string) {
		names = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(names))), func(name string) bool { return slices.Contains(logged[message], name) })
		if len(names) > 0 {
			logged[message] = append(logged[message], names...)
			s.cfg.Logger.Warn(message, "names", names)
		}
	}
	return func(delayed, duplicated []string) {
		warn("daybook: imported events lack tags or unique keys, which are not ready until the workers have added them, "+
			"so commands that use them fail on every stream: use App.Import, or encode the events with a catalog that declares them", delayed)
		warn("daybook: imported events give a value of a unique key to several streams: `daybook tags` lists those that later "+
			"events do not release, and ImportConfig.RefuseTaken refuses them", duplicated)
	}
}

var importConsumersSQL = `
SELECT ` + tenantsql.HasTenantsSQL + `, ARRAY(SELECT consumer FROM (` + registry.RegisteredSQL(registry.Saga) + `) c ORDER BY 1), ARRAY(` + registry.SubscribedSQL + ` ORDER BY 1)`

// importChunk stores one chunk in a transaction, and returns the events that were new.
func (s *Store) importChunk(ctx context.Context, w importer.Writer, batch importer.Batch) ([]eventstore.RecordedEvent, error) {
	tx, err := s.pool.BeginTx(ctx, pgsql.MaintenanceTxIdleFor(s.idleLimit))
	if err != nil {
		return nil, err
	}
	defer tx.Rollback(ctx) // does nothing after the commit
	if claim := w.Origin.Claim; claim != nil {
		if err := claim.Hold(ctx, tx); err != nil {
			return nil, err
		}
	}
	w.Now = s.now()
	written, err := w.Write(ctx, tx, batch)
	if err != nil || len(written) == 0 && !batch.ChangesLifecycle() {
		return nil, mapError(err)
	}
	if len(written) == 0 {
		if err := tx.Commit(ctx); err != nil {
			return nil, appendError(err)
		}
		return nil, nil
	}
	if err := s.applyImported(ctx, tx, written); err != nil {
		return nil, err
	}
	if err := shapecheck.MarkImported(ctx, tx, s.cfg.Schema, written); err != nil {
		return nil, mapError(err)
	}
	if err := tx.Commit(ctx); err != nil {
		return nil, appendError(err)
	}
	s.announceAppend(logtail.Hint{Unknown: true, Last: written[len(written)-1].Position.Ordinal()})
	return written, nil
}

// applyImported calls the inline projections for each run of moved events, as in a replay, and for each run of other
// events.
func (s *Store) applyImported(ctx context.Context, tx pgx.Tx, events []eventstore.RecordedEvent) error {
	for s.cfg.Inline != nil && len(events) > 0 {
		moved := isMoved(events[0])
		n := 1
		for n < len(events) && isMoved(events[n]) == moved {
			n++
		}
		runCtx := ctx
		if moved {
			runCtx = replay.Mark(ctx)
		}
		if err := s.applyInline(runCtx, tx, events[:n:n]); err != nil {
			return err
		}
		events = events[n:]
	}
	return nil
}
