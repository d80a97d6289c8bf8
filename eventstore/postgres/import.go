package postgres

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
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

// ImportConfig configures [Store.Import]. The zero value works.
type ImportConfig struct {
	// Publish applies [Config.Routes] to the events. Default false: brokers do not receive them, and a projection that is
	// already fed by a subscription needs a rebuild. Skipped events are never published.
	Publish bool
	// KeepEncrypted stores a payload unchanged if it is already encrypted for this store's keyring and for its event's
	// ID. No keys need to be open, but the store must have the keys that encrypted it. `daybook import` copies them
	// first. Default false: Import decrypts such a payload and encrypts it again.
	KeepEncrypted bool
	// RunEffects lets handlers, windows, sagas and reactors treat the events as new ones, except those that
	// already have [eventstore.FlagMoved]. Default false: Import gives every event that flag.
	RunEffects bool
	// Lifecycle closes streams and starts their periods. It also applies to skipped events. Default nil: the streams
	// stay open, and have no periods.
	Lifecycle *ImportLifecycle
	// LeaveOutChanged leaves out the rest of each stream whose stored events differ from those given, and receives the
	// list of those streams. A stream differs if it has another event at a version, or was closed or deleted. Default nil:
	// such a stream is an error.
	LeaveOutChanged *ImportLeftOut
	// RefuseTaken checks the claims of events from [eventstore.Catalog.Encode] as an append does. Import then stops with
	// an [*eventstore.TakenError] at a value that another stream holds at the end of the commit, and with
	// [eventstore.ErrTagsNotReady] while the key refuses claims. Default false: it stores the claim and logs a warning,
	// and `daybook tags` lists the value until only one stream holds it.
	RefuseTaken bool
	// Origin describes the store that the events come from. `daybook import` and the moves of tenants set this field.
	//
	// Deprecated: It only connects Daybook's packages. Applications do not need it.
	Origin eventlog.Origin
}

// ImportLifecycle selects the events that change the state of their stream; see [eventstore.Write]. A nil function
// selects none.
type ImportLifecycle struct {
	// Closes reports whether an event closes its stream.
	Closes func(eventstore.RecordedEvent) bool
	// StartsPeriod reports whether an event starts a period.
	StartsPeriod func(eventstore.RecordedEvent) bool
}

// ImportLeftOut lists what [ImportConfig.LeaveOutChanged] has left out. The zero value is ready. If the input is split
// into several calls, pass the same one to each, one call at a time: a stream that is listed then stays left out.
//
// It takes about 250 bytes for each stream, in addition to its name.
type ImportLeftOut struct {
	Streams []LeftOutStream // each stream once, in the order of the input
	Events  int64           // the number of events that were left out

	leftOutPart
}

type leftOutPart = inner.Part[importer.LeftOut]

// LeftOutStream is a stream whose events an import has left out, from Version on.
type LeftOutStream struct {
	Stream  eventstore.StreamID // without the tenant
	Tenant  string              // empty in a store without tenants
	Version eventstore.Version  // the first version that was not stored
}

// leftOutVersions returns the map for [importer.Writer.LeftOut], which is nil if l is.
func leftOutVersions(l *ImportLeftOut) map[eventstore.StreamID]eventstore.Version {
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
func listLeftOut(l *ImportLeftOut, chunk []eventstore.RecordedEvent) (count int) {
	for i := range chunk {
		e := &chunk[i]
		if from, found := leftOutVersions(l)[e.Stream]; !found || e.Version < from {
			continue
		}
		if listed := inner.Of(l).Listed; !listed[e.Stream] {
			listed[e.Stream] = true
			l.Streams = append(l.Streams, LeftOutStream{Stream: e.ShortStream(), Tenant: tenancy.Of(&e.EventData), Version: e.Version})
		}
		l.Events++
		count++
	}
	return count
}

// ImportResult counts the events of an import. The first Imported + Skipped events are stored, even after an error.
// Events that [ImportConfig.LeaveOutChanged] leaves out are not counted.
type ImportResult struct {
	Imported int64 // written by this call
	Skipped  int64 // already stored as they are given
}

// Import copies the history of another store into the log, in the order given. Each event needs Stream, Version, ID, Type,
// ContentType and RecordedAt. JSON payloads must be well-formed. Position, Partition and the metadata of ctx are not stored.
// RecordedAt must not be more than 5 s ahead of the store's clock. An event with a Position comes from a store, and is exempt
// from that, and from the limits on the number and size of headers.
// Streams may interleave. The versions of each must start at 1 or continue the stored stream, without gaps.
//
// Import commits every 5,000 events or 4 MiB, and can run concurrently with appends and readers. To resume after any
// error, call it again with the same events, from the start or from any event up to the first that is missing. An event that
// differs from the one stored at its version fails with [eventstore.ErrConflict]. With a new [ImportLeftOut], begin each
// stream at its first event, so that Import sees where it differs.
//
// The events have no effects unless [ImportConfig.RunEffects] is set. Read models apply them, and handlers
// run as in a replay. Sagas and reactors skip them, also those that are installed later. Import logs a warning if any
// are installed. The application's next start checks all imported payloads against its event types. Import refuses none
// of them, but logs a warning before its first commit if that check will refuse an event of this commit.
// Personal fields are encrypted only in payloads from [eventstore.Catalog.Encode] or from another Daybook store, whose
// keys must be open in this process.
//
// Events from [eventstore.Catalog.Encode] are stored with their tags and unique keys, and Import commits about every 400
// of their values. Any other event of a tagged type makes its names not ready until the workers have tagged it. Commands
// that use those names fail meanwhile, on every stream, and Import logs a warning.
//
// In a store with tenants, each event needs the Metadata.Tenant of an active tenant, and the stored form of its stream
// and partition key; see [eventstore.StreamID.InTenant]. Any other store refuses events with [eventstore.FlagTenant].
func (s *Store) Import(ctx context.Context, events iter.Seq2[eventstore.RecordedEvent, error], cfg ImportConfig) (result ImportResult, _ error) {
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
		if err == nil && cfg.Origin.Before == 0 && result == (ImportResult{}) {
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
		s.cfg.Logger.Warn("daybook: projections that a subscription feeds will miss imported events: rebuild them, or set ImportConfig.Publish, "+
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

// applyImported calls the inline projections for each run of moved events, as in a replay, and for each run of other events.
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
