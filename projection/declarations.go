package projection

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
	"github.com/daybook-go/daybook/internal/projection/versions"
	"github.com/daybook-go/daybook/internal/store/eventlog"
	"github.com/daybook-go/daybook/internal/store/pgsql"
	"github.com/daybook-go/daybook/internal/worker/service"
)

// LoadTime says which state of a stream a handler reads. A command that it sends always decides on the current one.
type LoadTime int

const (
	// AtEvent makes Load, ReadStream and ReadAll leave out the events that follow the handler's own. The handler then
	// gets the same state when it lags, and in a rebuild.
	AtEvent LoadTime = iota + 1
	// Present makes them read the current state. A row that depends on it can change in a rebuild.
	Present
)

// Start says which events of a new projection have effects, such as messages and commands. Its rows come from all
// events in either case. It does not apply to a later Version, which continues where its predecessor ends.
type Start int

const (
	// FromNow replays the events that are stored when the projection is installed; see [Replaying].
	FromNow Start = iota + 1
	// FromBeginning gives every stored event its effects, unless it was imported without them.
	FromBeginning
)

// declarations holds what a definition says, or leaves open, where no default is right for every program.
type declarations struct {
	hasHandlers   bool
	loads         LoadTime
	mayRead       []string
	mayEmit       bool // the definition runs asynchronous code that can have effects
	effects       Start
	lacksLateRule bool
}

// declare validates the declarations of p.
func (p Projection) declare() (declarations, error) {
	var f service.ConfigErrors
	f.Require(len(p.Tables) > 0 || p.ForeignTables, "field Tables: is empty, so no rebuild could remove the rows of a deleted stream: "+
		"list the tables that Setup creates, or write `ForeignTables: true` if the handlers write only tables that you clean yourself, or none")
	f.Require(p.Loads >= 0 && p.Loads <= Present, "field Loads: %d: use projection.AtEvent or projection.Present", p.Loads)
	f.Require(p.Effects >= 0 && p.Effects <= FromBeginning, "field Effects: %d: use projection.FromNow or projection.FromBeginning", p.Effects)
	for _, name := range p.Reads {
		f.Require(nameForm.MatchString(name) && !tableForm.MatchString(name), "field Reads: %q: want the Name of a projection, without a schema or a version", name)
	}
	return declarations{hasHandlers: true, loads: p.Loads, mayRead: p.Reads, mayEmit: !p.Inline, effects: p.Effects}, f.Err()
}

// effectsAfter returns the position up to which the events of b have no effects. The target of a first version is the
// last event that was stored before it, and a later version that becomes active has no higher one.
func (d declarations) effectsAfter(b versions.Build) int64 {
	if !d.mayEmit || d.effects != FromNow || b.Role != versions.Active {
		return 0
	}
	return b.Target
}

// loadsAtEvent is false for an inline projection, which never lags behind the log and is never rebuilt.
func (h *handlers) loadsAtEvent() bool { return !h.inline && h.loads != Present }

// Load implements [consumer.Plan]. The first batch of a build learns which store its positions belong to.
func (p *handlerPlan) Load(b *pgx.Batch) {
	if !p.h.loadsAtEvent() || p.h.epoch.Load() != nil {
		return
	}
	b.Queue(pgsql.Expand("SELECT epoch::text FROM {schema}.store", p.h.store)).QueryRow(func(row pgx.Row) error {
		var epoch uuid.UUID
		err := row.Scan(&epoch)
		if err == nil {
			p.h.epoch.Store(&epoch)
		}
		return err
	})
}

// past returns nil if the handlers read the present.
func (h *handlers) past() *copies.Past {
	if !h.loadsAtEvent() {
		return nil
	}
	past := &copies.Past{}
	if epoch := h.epoch.Load(); epoch != nil {
		past.Epoch = *epoch
	}
	return past
}

// ask returns an error for each declaration that d lacks, given the installed versions of its name.
func (d *definition) ask(ctx context.Context, db pgsql.DB, installed []versions.Installed) (open []error, _ error) {
	if len(installed) == 0 && d.mayEmit && d.effects == 0 {
		found, err := eventlog.Reader{DB: db, Schema: d.ref.Store}.FindType(ctx, d.types, eventstore.FlagMoved)
		if err != nil {
			return nil, fmt.Errorf("projection %s: look for earlier events: %w", d, err)
		}
		if found != "" {
			open = append(open, fmt.Errorf("projection %s: it is new, and would have its effects, such as messages, for the %q events that are already stored: "+
				"write `Effects: projection.FromNow` to build only its rows from those, or `Effects: projection.FromBeginning`", d, found))
		}
	}
	installed = slices.DeleteFunc(slices.Clone(installed), func(v versions.Installed) bool {
		return v.Role == versions.Retired && v.Version != d.ref.Version
	})
	if d.lacksLateRule && slices.ContainsFunc(installed, versions.Installed.LacksLateRule) {
		open = append(open, fmt.Errorf("window %s: before release 1.0, it left late events out of its closed windows: write `Late: window.CountLate` "+
			"to count them, which rebuilds it if there were any, or `Late: window.Freeze` to keep its rows, "+
			"which also leaves out late events of imports, from now on and in every rebuild", d))
	}
	for _, v := range installed {
		if d.hasHandlers {
			open = append(open, d.askAboutReads(v)...)
		}
	}
	return open, nil
}

// askAboutReads compares the declarations of d with what a release before 1.0 has seen the handlers of v read.
func (d *definition) askAboutReads(v versions.Installed) (open []error) {
	reads, own := v.EarlierReads(), v.Version == d.ref.Version
	ask := func(format string, args ...any) {
		open = append(open, fmt.Errorf("projection %s: before release 1.0, the handlers of version %d read %s", d, v.Version, fmt.Sprintf(format, args...)))
	}
	switch {
	case d.inline || d.loads == Present:
	case len(reads.Present) > 0 && (d.loads == 0 || own):
		ask("the current state of %s, so a rebuild can change their rows: write `Loads: projection.Present` to keep that, or raise Version and "+
			"write `Loads: projection.AtEvent`; the order of reads from a table of their own also needs `Segments: 1`", strings.Join(reads.Present, " and "))
	case reads.Streams && d.loads == 0:
		ask("streams, and Load returned their current state: write `Loads: projection.Present` to keep that, or `Loads: projection.AtEvent`")
	}
	lacks := func(name string) bool { return d.mayRead == nil || own && !slices.Contains(d.mayRead, name) } // a new version may read less
	if slices.ContainsFunc(reads.Projections, lacks) {
		ask("other projections: write `Reads: %#v`", slices.Compact(slices.Sorted(slices.Values(slices.Concat(d.mayRead, reads.Projections)))))
	}
	return open
}
