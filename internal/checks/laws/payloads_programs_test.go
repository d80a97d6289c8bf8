package laws

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// These programs build views from a scan that has only the columns which their folds need. Besides the events of
// scan_programs_test.go, their logs have the following.

type (
	payloadSecret struct {
		Person string `privacy:"subject"`
		N      int    `privacy:"personal"`
	}
	payloadOld     struct{ N int } // newer code renames its type
	payloadForeign struct{ Text string }
)

// The further kinds of stored events.
const (
	payloadOfSecret = scanOfPair + 1 + iota
	payloadOfOld
	payloadOfForeign // no view folds it
	payloadOfRenamed
)

func payloadCatalog(factor int, old eventstore.EventType[payloadOld]) *eventstore.Catalog {
	return eventstore.Join(scanCatalog(factor), eventstore.NewCatalog(eventstore.TypeOf[payloadSecret]("payload.secret"), old))
}

var (
	payloadCatalogs = map[int]*eventstore.Catalog{
		2: payloadCatalog(2, eventstore.TypeOf[payloadOld]("payload.old")),
		3: payloadCatalog(3, eventstore.TypeOf[payloadOld]("payload.new", eventstore.RenamedFrom("payload.old"))),
	}
	payloadOthers = eventstore.NewCatalog(eventstore.TypeOf[payloadForeign]("payload.foreign"))
)

// payloadEvent is a stored event. The test fills in At.
type payloadEvent struct {
	scanEvent
	Category string
	At       time.Time
}

func (e payloadEvent) encode() (eventstore.EventData, error) {
	switch e.Kind {
	case payloadOfSecret:
		return payloadCatalogs[2].Encode(payloadSecret{"person" + e.Stream, e.N})
	case payloadOfOld:
		return payloadCatalogs[2].Encode(payloadOld{e.N})
	case payloadOfRenamed:
		return payloadCatalogs[3].Encode(payloadOld{e.N})
	case payloadOfForeign:
		return payloadOthers.Encode(payloadForeign{strings.Repeat("x", 200)})
	}
	return e.scanEvent.encode()
}

// payloadRow is a row of every view. A table keeps neither the nanoseconds of Last nor its zone, except that a state view
// keeps the former.
type payloadRow struct {
	Digest, Events int
	Last           time.Time
}

var payloadZone = time.FixedZone("", 3600)

func (r payloadRow) observe(value int) payloadRow {
	_, offset := r.Last.Zone()
	return payloadRow{(31*r.Digest + 7*value + r.Last.Nanosecond() + offset) % 1_000_003, r.Events + 1, time.Unix(1e9, int64(1001*value*value)).In(payloadZone)}
}

func payloadValue(payload any) int {
	switch e := payload.(type) {
	case scanPlain:
		return e.N
	case scanList:
		e.Items[0]++
		return e.Items[0] - 1
	case payloadSecret:
		return e.N
	}
	return payload.(payloadOld).N
}

// The kinds of views.
const (
	payloadsOf    = iota
	payloadsBy    // its key has the payload, the stream and the time
	payloadsState // of the category "thing"
	payloadsTwice // like payloadsOf, with a second fold for scanPlain
	payloadsOn    // it also observes the version, the position and a header
)

// payloadSpec is a generated view.
type payloadSpec struct {
	Name         string
	Kind, Factor int
	Global, Gone bool
	Discard      int // the position of an event that it leaves out
	PoisonAt     int // after the pause, its fold panics for this value until the view has reached the end of the log
	SlowAt       int // its fold takes so long for this value, once, that a bulk ends in the middle of a scan
}

type payloadProgram struct {
	Tenants   bool
	BatchSize int
	Appends   [][]payloadEvent
	Views     []payloadSpec
	// Pause is the position at which the builds stop once, so that they continue from stored rows.
	Pause int
	// Renamed is the position of the only event with the new name, before which the views of the older catalog must wait.
	Renamed int
}

func payloadDrawProgram(t *rapid.T) payloadProgram {
	p := payloadProgram{Tenants: rapid.Bool().Draw(t, "tenants"), BatchSize: rapid.IntRange(3, 8).Draw(t, "batch size")}
	// Few programs have each of the unusual kinds, which end the direct path for the rest of a batch.
	kinds := []int{scanOfPlain, scanOfPlain, scanOfPlain, scanOfList, scanOfList, scanOfFormer}
	for _, kind := range []int{scanOfPair, payloadOfSecret, payloadOfOld, payloadOfForeign} {
		if rapid.Bool().Draw(t, fmt.Sprint("has kind ", kind)) {
			kinds = append(kinds, kind)
		}
	}
	n := 0
	for i := range 80 {
		e := payloadEvent{scanEvent: scanEvent{Stream: strconv.Itoa(i%5 + i/30)}, Category: []string{"thing", "thing", "thing", "other"}[i%4]}
		if e.Category == "other" {
			e.Stream += "o"
		}
		if p.Tenants {
			e.Tenant = []string{"acme", "zeta", "zeta"}[i%3]
		}
		var events []payloadEvent
		for _, drawn := range rapid.SliceOfN(rapid.IntRange(0, 9), 1, 5).Draw(t, "kinds") {
			n++
			e.N, e.Kind, e.HasHeader = n, kinds[(drawn+n)%len(kinds)], n%3 == 0
			events = append(events, e)
		}
		p.Appends = append(p.Appends, events)
	}
	pause := p.Appends[rapid.IntRange(20, 50).Draw(t, "appends before the pause")]
	p.Pause = pause[len(pause)-1].N
	if rapid.Bool().Draw(t, "renames") {
		renamed := &p.Appends[72][0] // of the category "thing"
		renamed.Kind, p.Renamed = payloadOfRenamed, renamed.N
	}
	// A view that needs more columns would hide what the others lack, so half of the programs have only one kind.
	only := rapid.IntRange(-payloadsOn, payloadsOn).Draw(t, "only kind")
	for i := range rapid.IntRange(1, 4).Draw(t, "views") {
		v := payloadSpec{Name: fmt.Sprint("folded", i), Kind: only, Factor: rapid.IntRange(2, 3).Draw(t, "factor"), Gone: rapid.Bool().Draw(t, "gone")}
		if only < 0 {
			v.Kind = rapid.IntRange(payloadsOf, payloadsOn).Draw(t, "kind")
		}
		v.Global = p.Tenants && rapid.Bool().Draw(t, "global")
		switch target := p.Appends[rapid.IntRange(54, 62).Draw(t, "append")][0].N; rapid.IntRange(0, 3).Draw(t, "trouble") {
		case 1:
			v.Discard = target
		case 2:
			v.PoisonAt, v.Factor = target, 3 // it must reach the end of the log
		case 3:
			v.SlowAt = target
		}
		p.Views = append(p.Views, v)
	}
	return p
}

func (v payloadSpec) gone(r payloadRow) bool { return v.Gone && r.Digest%4 == 0 }

func payloadKey(value int, stream eventstore.StreamID, at time.Time) string {
	return fmt.Sprint(stream, " ", value%2, " ", at.UnixMicro()%2)
}

// model is the oracle. It returns the rows of a view by tenant and key, as of a position.
func (p payloadProgram) model(v payloadSpec, through int) map[[2]string]payloadRow {
	rows, versions := map[[2]string]payloadRow{}, map[eventstore.StreamID]int{}
	for _, e := range slices.Concat(p.Appends...)[:through] {
		stream, tenant := eventstore.NewStreamID(e.Category, e.Stream), e.Tenant
		versions[stream.InTenant(tenant)]++
		version := versions[stream.InTenant(tenant)]
		if v.Global {
			stream, tenant = stream.InTenant(tenant), ""
		}
		if e.Kind == payloadOfForeign || e.N == v.Discard || v.Kind == payloadsState && e.Category != "thing" {
			continue
		}
		values := []int{e.N}
		switch e.Kind {
		case scanOfFormer:
			values = []int{v.Factor * e.N}
		case scanOfPair:
			values = []int{e.N, -e.N}
		}
		for _, value := range values {
			key := [2]string{tenant, stream.ID}
			switch v.Kind {
			case payloadsBy:
				key[1] = payloadKey(value, stream, e.At)
			case payloadsOn:
				if value += 3*version + 5*e.N + len(stream.ID); e.HasHeader && e.Kind <= scanOfPair {
					value++
				}
			}
			r := rows[key].observe(value)
			if v.Kind == payloadsTwice && e.Kind <= scanOfPair && e.Kind != scanOfList {
				r = r.observe(1)
			}
			if rows[key] = r; v.Kind != payloadsState {
				r.Last = r.Last.Truncate(time.Microsecond).UTC()
				if rows[key] = r; v.gone(r) {
					delete(rows, key)
				}
			}
		}
	}
	maps.DeleteFunc(rows, func(_ [2]string, r payloadRow) bool { return v.gone(r) }) // a state outlives its row
	return rows
}

// view returns a version of v. Each fold first calls before with its value.
func (v payloadSpec) view(version int, before func(value int)) projection.View[string, payloadRow] {
	view := projection.View[string, payloadRow]{
		Name: v.Name, Version: version, CompatibleWith: version - 1, Events: payloadCatalogs[v.Factor], Global: v.Global, SharedIDs: true,
	}
	if v.Gone {
		view.Gone = v.gone
	}
	if v.Kind == payloadsState {
		view.Folds = projection.StateOf(aggregate.Define("thing", payloadEvolve[any](before), view.Events))
		return view
	}
	view.Folds = append(view.Folds, payloadFold[scanPlain](v, before), payloadFold[scanList](v, before), payloadFold[payloadSecret](v, before), payloadFold[payloadOld](v, before))
	if v.Kind == payloadsTwice {
		view.Folds = append(view.Folds, projection.Of(func(r payloadRow, _ scanPlain) payloadRow { return r.observe(1) }))
	}
	return view
}

func payloadEvolve[E any](before func(int)) func(payloadRow, E) payloadRow {
	return func(r payloadRow, e E) payloadRow {
		value := payloadValue(e)
		before(value)
		return r.observe(value)
	}
}

func payloadFold[E any](v payloadSpec, before func(int)) projection.Fold[string, payloadRow] {
	fold := payloadEvolve[E](before)
	switch v.Kind {
	case payloadsBy:
		return projection.By(func(e E, from projection.Origin) string {
			if list, ok := any(e).(scanList); ok {
				return payloadKey(list.Items[0], from.Stream, from.RecordedAt)
			}
			return payloadKey(payloadValue(e), from.Stream, from.RecordedAt)
		}, fold)
	case payloadsOn:
		return projection.On(projection.ByStream, func(r payloadRow, e projection.Event[E]) payloadRow {
			value := payloadValue(e.Payload)
			before(value)
			return r.observe(value + 3*int(e.Version) + 5*int(e.Position.Ordinal()) + len(e.Stream.ID) + len(e.Metadata.Headers["note"]))
		})
	}
	return projection.Of(fold)
}
