package aggregate

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/copies"
)

// AtPosition loads the state that the events at or before position p of the log give. A projection's handler needs no
// option for that: its loads end at the position of its event, so it gets the same state whenever it runs.
//
// Before its first event, an aggregate does not exist. Erasures and deletions also apply to the past, so a handler must
// expect [eventstore.ErrStreamDeleted]. p must come from the repository's own store.
//
// The events of one command are grouped by stream, and not in the order of their decisions. A handler therefore sees all
// or none of what its event's command wrote to another stream. The first such load is logged; put the value into the event.
//
// The load continues from the state of an earlier such load, a snapshot or an opening event, unless it has [FromEvents].
// Those earlier states take at most as much memory again as [WithCache] allows, by default 16 MiB.
//
// Outside a handler, a transaction with a lower position may still be open. The load waits up to five seconds for it,
// and then returns [eventstore.ErrBusy]. These are an [*eventstore.InvalidError]:
//
//   - The zero position, a position after the end of the log, or that of the message in an inbox's handler.
//   - AtPosition in an inline projection, where lower positions may be uncommitted.
//   - AtPosition together with [AtVersion] or [AsOf].
func AtPosition(p eventstore.Position) LoadOption {
	return func(c *loadConfig) { c.position = &p }
}

// A store reads a stream by version, so a load finds its position with pages that grow. It then reads few later events.
const (
	firstPastPage  = 8
	pastPageGrowth = 4
	maxPastPage    = 1000
)

// Looking for a snapshot can cost a whole page. A load does that once, when it has folded this many events.
const (
	skipFromStartAfter = 40
	skipFromKeptAfter  = 2 * maxPastPage
)

var errPastLost = fmt.Errorf("%w: events were lost during the load: load the aggregate again", eventstore.ErrBusy)

// checkPosition returns nil if no more events can appear at or before the load's position.
func (r *repository) checkPosition(ctx context.Context, config loadConfig) error {
	p := *config.position
	invalid := func(reason, remedy string) error {
		return &eventstore.InvalidError{Field: "AtPosition", Value: p.String(), Reason: reason, Remedy: remedy}
	}
	switch handling := copies.HandlingOf(ctx); {
	case config.at != nil || config.asOf != nil:
		return invalid("is combined with AtVersion or AsOf", "pass only one of them")
	case handling.Inline:
		return invalid("is used in an inline projection, where lower positions may be uncommitted",
			"remove Inline from the projection, or put the value into the event")
	case handling.Inbox && p == handling.Position:
		return invalid("is the position of an inbox's message, which belongs to the publisher's log",
			"put the value into the message, or use a projection in the publisher's store")
	case p.Ordinal() <= 0:
		return invalid("is not the position of an event", "pass the Position of a stored event, or omit AtPosition for the current state")
	}
	reached, err := r.abilities.AwaitFinal(ctx, p)
	if err == nil && !reached {
		return invalid("is after the end of the log", "pass the Position of a committed event of this store, or omit AtPosition for the current state")
	}
	return err
}

func (r *repository) loadAtPosition(ctx context.Context, stream eventstore.StreamID, config loadConfig) (loaded, error) {
	if err := stream.Validate(); err != nil {
		return loaded{}, err
	}
	if err := r.checkPosition(ctx, config); err != nil {
		return loaded{}, err
	}
	erasures, err := r.countErasures(ctx, stream)
	if err != nil {
		return loaded{}, err
	}
	generation, suspended := r.generations.begin(stream)
	l := pastLoad{r: r, stream: stream, position: *config.position, erasures: erasures, generation: generation}
	if config.replay || suspended {
		return l.foldFrom(ctx, loaded{}, 0)
	}
	from := l.kept()
	skipAfter := skipFromStartAfter
	if from.cached {
		skipAfter = skipFromKeptAfter
	}
	state, err := l.foldFrom(ctx, from, skipAfter)
	if errors.Is(err, errPastLost) {
		r.past.remove(stream)
		state, err = l.foldFrom(ctx, loaded{}, 0)
	}
	switch {
	case err == nil:
		l.keep(state, from.version)
	case errors.Is(err, eventstore.ErrStreamDeleted):
		r.past.remove(stream)
	}
	return state, err
}

// pastLoad is one load with [AtPosition].
type pastLoad struct {
	r        *repository
	stream   eventstore.StreamID
	position eventstore.Position
	// erasures and generation are those from before the first read.
	erasures, generation uint64
}

// kept returns a copy of the latest kept state at or before the position, or else the state before the first event.
func (l pastLoad) kept() loaded {
	point := l.r.past.get(l.stream, l.position)
	if point == nil {
		return loaded{}
	}
	state, err := point.state.restore()
	if err != nil || point.erasures != l.erasures || point.generation != l.generation {
		l.r.past.remove(l.stream)
		return loaded{}
	}
	return loaded{state: state, stateInfo: point.stateInfo, cached: true}
}

// keep copies a state for later loads. from is the version of the kept state that it continues, or 0.
func (l pastLoad) keep(state loaded, from eventstore.Version) {
	r := l.r
	if r.warnOfType != nil {
		r.warnOfType()
	}
	if r.past == nil || state.folded == 0 {
		return
	}
	state.erasures = l.erasures
	state.generation = l.generation
	point, ok := r.newResumePoint(state)
	if ok && !r.past.put(l.stream, &point, from) && r.cache != nil {
		r.cache.warnedOfSize.Do(func() { r.reportOversized(point.size(l.stream)) })
	}
}

// foldFrom continues a state up to the position. After skipAfter events, unless that is 0, it looks for a later start.
func (l pastLoad) foldFrom(ctx context.Context, state loaded, skipAfter int) (loaded, error) {
	for page := eventstore.Version(firstPastPage); ; page = min(page*pastPageGrowth, maxPastPage-1) {
		from := state.stateInfo
		// Each page repeats the state's last event. A failover may have lost it, and a move gives it another position.
		isLast := func(e eventstore.RecordedEvent) bool {
			return from.endsWith(e) && e.Position.Ordinal() == from.lastRead
		}
		within := eventstore.Range{From: from.version, To: from.version + page}
		found, err := l.r.foldAfter(&state, l.stream, l.read(ctx, within), isLast, nil)
		switch {
		case err != nil:
			return loaded{}, err
		case !found:
			return loaded{}, errPastLost
		case state.version < within.To || state.lastRead == l.position.Ordinal():
			return state, nil
		case skipAfter > 0 && state.folded >= skipAfter:
			skipAfter = 0
			state = later(state, l.fromSnapshot(ctx))
			state = later(state, l.fromPeriod(ctx))
		}
	}
}

// read omits the events after the position. It still finishes the read, at whose end a store reports lost events.
func (l pastLoad) read(ctx context.Context, within eventstore.Range) iter.Seq2[eventstore.RecordedEvent, error] {
	handled := copies.HandlingOf(ctx)
	_, warned := l.r.midCommand.Load(handled.Stream.Category)
	watches := !warned && !handled.Stream.IsZero() && handled.Stream != l.stream
	read := l.r.readForFold
	if watches { // only whole events have their time and cause
		read = l.r.store.ReadStream
	}
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for e, err := range read(ctx, l.stream, within) {
			if watches && err == nil {
				l.noteNeighbour(ctx, handled, e)
			}
			if (err != nil || !e.Position.After(l.position)) && !yield(e, err) {
				return
			}
		}
	}
}

// noteNeighbour warns if e is of the same command as the handled event. All events of an append share their time. So do
// the appends of a shared commit, which their causes tell apart.
func (l pastLoad) noteNeighbour(ctx context.Context, handled copies.Handling, e eventstore.RecordedEvent) {
	if !e.RecordedAt.Equal(handled.RecordedAt) || e.Metadata.CausationID != handled.CausationID {
		return
	}
	if _, warned := l.r.midCommand.LoadOrStore(handled.Stream.Category, true); !warned {
		l.r.logger().WarnContext(ctx, "aggregate: a handler loads AtPosition in the middle of one command's events, which are grouped by stream, "+
			"so the state may differ from the one that the command decided on",
			"category", l.stream.Category, "handled", handled.Stream.Category, "position", handled.Position.Ordinal(), "remedy", "carry the value in the event")
	}
}

// later returns the state with the higher version, and counts the events that both have folded.
func later(state, other loaded) loaded {
	if other.version <= state.version {
		return state
	}
	other.folded += state.folded
	return other
}

// fromSnapshot returns the state of the latest trusted snapshot at or before the position, or else the zero state. Loads
// of the current state report unusable snapshots.
func (l pastLoad) fromSnapshot(ctx context.Context) loaded {
	s := l.r.snapshots
	if s == nil {
		return loaded{}
	}
	var before eventstore.Version
	for range s.policy.Keep {
		stored, events, err := s.store.Load(ctx, l.stream, l.r.fingerprint(l.erasures), before)
		if err != nil || stored.Version == 0 {
			break
		}
		before = stored.Version
		if stored.Position.After(l.position) || !s.isProven(l.stream, stored) {
			continue
		}
		onlyFirst := func(yield func(eventstore.RecordedEvent, error) bool) {
			events(func(e eventstore.RecordedEvent, err error) bool {
				yield(e, err)
				return false
			})
		}
		if state, rejection, err := l.r.fromSnapshot(l.stream, stored, onlyFirst); rejection == nil && err == nil {
			return state
		}
	}
	return loaded{}
}

// fromPeriod returns the state at the start of the current period, if its opening event is proven and lies at or before the
// position. Otherwise it returns the zero state.
func (l pastLoad) fromPeriod(ctx context.Context) loaded {
	r := l.r
	if r.periods == nil {
		return loaded{}
	}
	for e, err := range r.store.ReadStream(r.forLoad(ctx, r.store), l.stream, eventstore.Range{Limit: 1}) {
		if err != nil || e.Position.After(l.position) || !r.periods.isProven(l.stream, e) || !hasType(r.typ.catalog, e.Type, r.typ.opening) {
			break
		}
		state := loaded{stateInfo: stateInfo{version: e.Version - 1}}
		if r.foldOne(&state, l.stream, e, nil) == nil {
			return state
		}
	}
	return loaded{}
}
