package window

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/projection"
)

// tick is an event at a Unix second. Its key is bytes so that it can be invalid text.
type tick struct {
	Key []byte
	At  int64
}

const importedAt = 1_700_000_000

var tickEvents = eventstore.NewCatalog(eventstore.TypeOf[tick]("tick"))

func locateTick(e projection.Event[tick]) (string, time.Time) {
	return string(e.Payload.Key), time.Unix(e.Payload.At, 0)
}

// tickConfig lists the event times of each window, so a value shows which events were folded and in which order. It
// freezes its windows, so the rows also show when they closed.
func tickConfig(w Windows) Config[string] {
	return Config[string]{
		Name: "ticks", Version: 1, Events: tickEvents, Windows: w, MaxDelay: 5 * time.Second, Late: Freeze,
		Folds: []Fold[string]{On(locateTick, func(s string, e projection.Event[tick]) (string, error) {
			return fmt.Sprint(s, e.Payload.At, " "), nil
		})},
		Merge: func(earlier, later string) (string, error) { return earlier + later, nil },
	}
}

// tickLog is a log whose record times and partitions the test chooses.
type tickLog struct {
	events []eventstore.RecordedEvent
}

func importedTicks(times ...int64) *tickLog {
	l := &tickLog{}
	for _, at := range times {
		l.tick("", at, importedAt, 0)
	}
	return l
}

func (l *tickLog) tick(key string, at, recorded int64, partition int) *tickLog {
	data, err := tickEvents.Encode(tick{[]byte(key), at})
	if err != nil {
		panic(err)
	}
	return l.write(eventstore.To(eventstore.NewStreamID("tick", "1"), eventstore.AnyVersion, data), recorded, partition)
}

func (l *tickLog) flush() *tickLog {
	return l.write(controlWrite("ticks", true, time.Time{}), importedAt, 0)
}

func (l *tickLog) advance(to, recorded int64) *tickLog {
	return l.write(controlWrite("ticks", false, time.Unix(to, 0)), recorded, 0)
}

func (l *tickLog) write(w eventstore.Write, recorded int64, partition int) *tickLog {
	l.events = append(l.events, eventstore.RecordedEvent{
		EventData: w.Events[0], Stream: w.Stream, Position: eventstore.PositionAt(int64(len(l.events) + 1)),
		RecordedAt: time.Unix(recorded, 0), Partition: partition,
	})
	return l
}

func (l *tickLog) ReadAll(ctx context.Context, _ eventstore.Position, _ eventstore.Filter) iter.Seq2[eventstore.RecordedEvent, error] {
	return func(yield func(eventstore.RecordedEvent, error) bool) {
		for _, e := range l.events {
			if !yield(e, ctx.Err()) {
				return
			}
		}
	}
}

// engineResult is everything observable after a log was applied.
type engineResult struct {
	Rows, Fired []Row[string]
	Late        []LateEvent
	Watermark   int64 // in seconds
}

// engineDriver stands in for the tables. Between runs it retains only rows and the clock's JSON.
type engineDriver struct {
	engineResult
	spec   *spec[string]
	table  map[rowID]Row[string]
	state  []byte
	silent bool // runs without a callback
}

func newEngineDriver(t *testing.T, cfg Config[string]) *engineDriver {
	t.Helper()
	s, err := compile(cfg)
	livetest.Check(t, err)
	s.warnings.logger = slog.New(slog.DiscardHandler)
	return &engineDriver{spec: s, table: map[rowID]Row[string]{}, state: []byte("{}")}
}

func (d *engineDriver) play(t *testing.T, l *tickLog, endsBatch func() bool) engineResult {
	t.Helper()
	items, err := d.spec.decode(nil, l.events)
	livetest.Check(t, err)
	from := 0
	for i := range items {
		if items[i].flush || i == len(items)-1 || endsBatch() {
			d.apply(t, items[from:i+1])
			from = i + 1
		}
	}
	slices.SortStableFunc(d.Fired, byKeyAndStart)
	return d.engineResult
}

func (d *engineDriver) apply(t *testing.T, items []item[string]) {
	var c clock
	livetest.Check(t, json.Unmarshal(d.state, &c))
	before := c.Watermark
	fire := func(r Row[string]) error { d.Fired = append(d.Fired, r); return nil }
	if d.silent {
		fire = nil
	}
	changed, err := d.spec.run(&c, d.load(items), items, fire)
	livetest.Check(t, err)
	for _, r := range changed.put {
		d.table[rowID{r.Key, r.Start.UnixMicro()}] = r
	}
	for _, r := range changed.removed {
		delete(d.table, rowID{r.Key, r.Start.UnixMicro()})
	}
	for id, r := range d.table {
		if end := r.End.UnixMicro(); r.Status == Open && end > before && (end <= c.Watermark || items[len(items)-1].flush) {
			r.markFired()
			d.table[id], d.Fired = r, append(d.Fired, r)
		}
	}
	d.Rows = slices.SortedFunc(maps.Values(d.table), byKeyAndStart)
	d.Late, d.Watermark = append(d.Late, changed.late...), c.Watermark/1e6
	d.state, err = json.Marshal(c)
	livetest.Check(t, err)
}

func (d *engineDriver) load(items []item[string]) (stored []Row[string]) {
	keys, times := d.spec.probes(items)
	for i, key := range keys {
		found := 0
		for _, r := range slices.Backward(d.Rows) {
			if r.Key == key && found < 2 && (d.spec.sessions && r.Start.Before(times[i]) || !d.spec.sessions && r.Start.Equal(times[i])) {
				stored, found = append(stored, r), found+1
			}
		}
	}
	return stored
}

// playTicks applies one event per batch.
func playTicks(t *testing.T, cfg Config[string], l *tickLog) engineResult {
	t.Helper()
	return newEngineDriver(t, cfg).play(t, l, func() bool { return true })
}

func recountTicks(t *testing.T, cfg Config[string], l *tickLog, maxRows int) (rows []Row[string]) {
	t.Helper()
	for r, err := range newEngineDriver(t, cfg).spec.recount(t.Context(), l, maxRows) {
		livetest.Check(t, err)
		rows = append(rows, r)
	}
	return rows
}

func byKeyAndStart(a, b Row[string]) int {
	return cmp.Or(cmp.Compare(a.Key, b.Key), a.Start.Compare(b.Start))
}

// wantTickCounts compares bounds, event counts and any status other than Final.
func wantTickCounts(t *testing.T, rows []Row[string], want string) {
	t.Helper()
	var all []string
	for _, r := range rows {
		text := fmt.Sprintf("[%d,%d)=%d:%s", r.Start.Unix(), r.End.Unix(), len(strings.Fields(r.Value)), r.Status)
		all = append(all, strings.TrimSuffix(text, ":final"))
	}
	if got := strings.Join(all, " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
