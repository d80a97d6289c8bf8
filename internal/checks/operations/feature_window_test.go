package operations

import (
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/tenancy"
	"github.com/daybook-go/daybook/projection"
	"github.com/daybook-go/daybook/projection/window"
)

type (
	Metered struct {
		Meter string
		At    time.Time
		Units int
	}
	ReadMeter Metered
)

func (c ReadMeter) Decide(int) ([]Metered, error) { return []Metered{Metered(c)}, nil }

var (
	meterEvents = eventstore.NewCatalog(eventstore.TypeOf[Metered]("meter.read"))
	meterType   = aggregate.Define("meter", func(n int, _ Metered) int { return n + 1 }, meterEvents)
)

// usage adds up units by the hour, and mails each result.
func usage(s *shop) *window.View[int] {
	return window.New(window.Config[int]{
		Name: "usage", Version: s.version, CompatibleWith: s.version - 1, Events: meterEvents, Windows: window.Tumbling(time.Hour),
		Folds: []window.Fold[int]{window.On(
			func(e projection.Event[Metered]) (string, time.Time) { return e.Payload.Meter, e.Payload.At },
			func(units int, e projection.Event[Metered]) (int, error) { return units + e.Payload.Units, nil })},
		OnFire: func(ctx context.Context, tx pgx.Tx, r window.Row[int]) error {
			mail := SendMail{Subject: fmt.Sprint("for hour ", r.Start.UTC().Hour()), Person: "desk", Email: fmt.Sprint(r.Value, " units")}
			unrelated := tenancy.AsWorker(context.Background(), eventstore.MetadataFrom(ctx).Tenant)
			_, err := s.WithTx(tx).Enqueue(unrelated, "mailer", mail)
			return err
		},
	})
}

// reading returns a reading of a day in the past. Its units are a power of two, so a sum shows which readings it has.
func (t *tenant) reading(hour, units int) Metered {
	return Metered{t.mark("hall"), time.Date(2020, 1, 1, hour, 0, 0, 0, time.UTC), units}
}

// windows has a closed window with imported history and a late event, a flushed one, and an open one.
var windows = feature{
	name: "windows",
	register: func(s *shop) {
		daybook.Command(s.App, "meter.read", daybook.Aggregate(s.App, meterType), ReadMeter.Decide)
		s.Project(usage(s))
	},
	fill: func(t *tenant) {
		t.mustSend("hall", ReadMeter(t.reading(0, 1)))
		t.mustSend("hall", ReadMeter(t.reading(1, 2)))
		t.importReading(t.reading(0, 4))
		t.mustSend("hall", ReadMeter(t.reading(0, 8)))
		_, err := usage(t.shop()).Flush(t.ctx(), t.shop().Store())
		t.must(err)
		t.mustSend("hall", ReadMeter(t.reading(2, 16)))
	},
	read: func(t *tenant) {
		s := t.shop()
		rows, _, err := usage(s).Find(t.ctx(), s.pool, projection.Query{})
		t.note("rows", len(rows), err)
		for _, r := range rows {
			t.note(fmt.Sprint("hour ", r.Start.UTC().Hour()), fmt.Sprintf("%d units, %s after %d firings", r.Value, r.Status, r.Firings), nil)
		}
		late, _, err := usage(s).Late(t.ctx(), s.pool, projection.Query{})
		t.note("late events", len(late), err)
	},
	proceed: func(t *tenant) {
		for _, r := range []Metered{t.reading(2, 32), t.reading(3, 64), t.reading(0, 128)} {
			_, err := t.send("hall", ReadMeter(r))
			t.note(fmt.Sprint("reading of ", r.Units), "done", err)
		}
	},
}

func (t *tenant) importReading(r Metered) {
	data, err := meterEvents.Encode(r)
	t.must(err)
	data.ID = uuid.New()
	data.Metadata.Tenant = t.storedName()
	_, err = t.shop().store(t).Import(t.ctx(), func(yield func(eventstore.RecordedEvent, error) bool) {
		yield(eventstore.RecordedEvent{EventData: data, Stream: t.stream("meter", "old"), Version: 1, RecordedAt: t.outside.now()}, nil)
	}, postgres.ImportConfig{})
	t.must(err)
}
