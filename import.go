package daybook

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/app/importing"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/replay"
	"github.com/daybook-go/daybook/internal/store/pgstore"
)

// ImportOptions configures [App.Import]. The zero value works.
type ImportOptions struct {
	// LeaveOutChanged leaves out the rest of each stream whose stored events differ from those given, and lists it in the
	// result. A stream differs if it has another event at a version, as after a command, or was closed or deleted. Default
	// false: such a stream is an error.
	LeaveOutChanged bool
	// RunEffects lets handlers, windows, sagas and reactors treat the events as new ones. Default false: read
	// models apply the events, and nothing else happens.
	RunEffects bool
	// Publish sends the events through the App's routes. Default false: brokers do not receive them.
	Publish bool
	// Progress receives the result so far after each commit, and the import waits for it. Calls do not overlap. While the
	// source is slow to yield, they come from another goroutine.
	Progress func(ImportResult)
}

// ImportResult describes what [App.Import] has done with the events from the start of its input, also after an error.
type ImportResult struct {
	Imported int64 // written by this call
	Skipped  int64 // already stored as they are given
	// LeftOut lists the streams of [ImportOptions.LeaveOutChanged], each once. The import holds about 250 bytes for each,
	// in addition to its name.
	LeftOut []LeftOutStream
}

// LeftOutStream is a stream whose events an import has left out, with the first version that was not stored.
type LeftOutStream = postgres.LeftOutStream

// Import stores history, such as the rows of a table or the events of another store, in the order given. It can run beside
// commands, and needs no [App.Run]. The history has no effects unless opts asks for them.
//
// Each event needs a Payload, a Stream of one of the App's aggregates, and a Version. The versions of a stream start at 1
// or continue the stored stream, without gaps. An event without an ID gets one from its stream and version, and one without
// RecordedAt the time of its commit. A time more than 5 s ahead is an error. The metadata of ctx fills in its Metadata,
// including the tenant. Position is not used.
//
// Payloads are checked, encrypted and tagged as those of a command are. The aggregate's type sets partition keys, closes
// streams and starts periods. A new event with personal values of a forgotten subject fails with [privacy.ErrForgotten].
//
// A value of a unique key that another stream holds at the end of a commit stops the import with an [*eventstore.TakenError],
// and nothing of that commit is stored. If values have changed hands, pass the events in the order in which they happened.
//
// Import commits about every 250 events, and within about a second of reading an event. It keeps the adjacent events of
// a stream in one commit, unless they exceed 5,000 events or 4 MiB, or take half a second to arrive. An error says how
// many events from the start of the input are stored. To resume, call Import again with the same input. An event that
// differs from the one stored at its version fails with [eventstore.ErrConflict], and the error names what differs.
//
// With [Shards], call it on the App that [Shards.For] returns. It cannot join a transaction.
func (a *App) Import(ctx context.Context, events iter.Seq2[eventstore.Event[any], error], opts ImportOptions) (result ImportResult, _ error) {
	switch {
	case events == nil:
		return result, errors.New("daybook: import: events is nil: pass an iterator")
	case joined.Active(ctx):
		return result, errors.New("daybook: import: an import cannot join a transaction: call Import outside it, or send a command in it")
	case replay.Active(ctx):
		return result, nil
	}
	store, err := a.openStore(ctx)
	if err != nil {
		return result, err
	}
	cfg := pgstore.ImportConfig{RunEffects: opts.RunEffects, Publish: opts.Publish, RefuseTaken: true}
	left := new(postgres.ImportLeftOut)
	if opts.LeaveOutChanged {
		cfg.LeaveOutChanged = left
	}
	run := importing.Import{
		Store: store, Config: cfg, Aggregates: a.abilities.Aggregates.ByCategory(), Tenants: a.cfg.Tenants,
		Stored: func(batch postgres.ImportResult) {
			result = ImportResult{Imported: result.Imported + batch.Imported, Skipped: result.Skipped + batch.Skipped, LeftOut: slices.Clip(left.Streams)}
			if opts.Progress != nil {
				opts.Progress(result)
			}
		},
	}
	if err = run.Run(ctx, events); a.cfg.shard != "" && errors.Is(err, eventstore.ErrUnknownTenant) {
		err = fmt.Errorf("%w; if it is on another shard than %q, import with the App that Shards.For returns", err, a.cfg.shard)
	}
	if err != nil {
		err = fmt.Errorf("daybook: import %w", err)
	}
	return result, err
}
