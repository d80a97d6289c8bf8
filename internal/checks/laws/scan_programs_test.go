package laws

import (
	"fmt"
	"slices"
	"strconv"

	"pgregory.net/rapid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/projection"
)

// These programs build several views of one log at once. Their folds and codecs change whatever they can reach.

type (
	scanPlain  struct{ N int }       // no fold can change it
	scanList   struct{ Items []int } // a fold can
	scanFormer struct{ N int }       // version 1 of scanPlain
	scanPair   struct{ A, B int }    // it is split into two scanPlain
)

// The kinds of stored events.
const (
	scanOfPlain = iota
	scanOfList
	scanOfFormer
	scanOfPair
)

// scanCatalog returns a catalog whose upcaster multiplies by a factor, so that two catalogs disagree about a payload.
func scanCatalog(factor int) *eventstore.Catalog {
	plain := eventstore.TypeOf[scanPlain]("scan.plain",
		eventstore.Upcast(1, func(e scanFormer) (scanPlain, error) { return scanPlain{factor * e.N}, nil }))
	split := func(e scanPair) ([]any, error) { return []any{scanPlain{e.A}, scanPlain{e.B}}, nil }
	list := eventstore.TypeOf[scanList]("scan.list", eventstore.EncodedAs(scanCodec{mark: byte(factor)}))
	return eventstore.NewCatalog(plain, list, eventstore.Split(eventstore.TypeOf[scanPair]("scan.pair"), split, plain))
}

// scanCodec writes its mark into the last byte of each payload that it decodes. If it finds the mark of another codec
// there, it returns a wrong list. It accepts its own, because a batch that is tried again has the same bytes.
type scanCodec struct{ mark byte }

func (scanCodec) ContentType() string { return "application/x-marked" }

func (scanCodec) Marshal(v any) ([]byte, error) {
	data, err := eventstore.Msgpack.Marshal(v)
	return append(data, 0), err
}

func (c scanCodec) Unmarshal(data []byte, v any) error {
	last := len(data) - 1
	if data[last] != 0 && data[last] != c.mark {
		*v.(*scanList) = scanList{[]int{0}}
		return nil
	}
	data[last] = c.mark
	return eventstore.Msgpack.Unmarshal(data[:last], v)
}

var (
	scanCatalogs = map[int]*eventstore.Catalog{2: scanCatalog(2), 3: scanCatalog(3)}
	// scanEarlier writes the events that the others can only read.
	scanEarlier = eventstore.NewCatalog(eventstore.TypeOf[scanFormer]("scan.plain"), eventstore.TypeOf[scanPair]("scan.pair"))
)

// scanEvent is a stored event. N is its number in the log, from 1, and so its position.
type scanEvent struct {
	Kind, N        int
	Tenant, Stream string
	HasHeader      bool
}

func (e scanEvent) encode() (data eventstore.EventData, err error) {
	switch e.Kind {
	case scanOfPlain:
		data, err = scanCatalogs[2].Encode(scanPlain{e.N})
	case scanOfList:
		data, err = scanCatalogs[2].Encode(scanList{[]int{e.N}})
	case scanOfFormer:
		data, err = scanEarlier.Encode(scanFormer{e.N})
	case scanOfPair:
		data, err = scanEarlier.Encode(scanPair{e.N, -e.N})
	}
	if e.HasHeader {
		data.Metadata = data.Metadata.Merge(eventstore.Metadata{Headers: map[string]string{"note": "x"}})
	}
	return data, err
}

// scanRow records what the folds have observed, and in which order.
type scanRow struct{ Digest, Events int }

func (r scanRow) observe(value int, stream, header string) scanRow {
	return scanRow{(31*r.Digest + 7*value + 3*len(stream) + len(header)) % 1_000_003, r.Events + 1}
}

// The ways in which one event fails in a view, until the view has reached the end of the log.
const (
	scanNoPoison = iota
	scanPanics
	scanBreaksConstraint
)

// scanSpec is a generated view.
type scanSpec struct {
	Name          string
	Factor        int
	Plains, Lists bool // it folds these
	ListsByNumber bool // the lists of all streams share three rows, whose keys are also IDs of streams
	Unique        bool // it has a unique index, so its commits must keep appends whole
	Segments      int
	Poison        int
	PoisonAt      int
}

// scanProgram is a log with the views that are built from it.
type scanProgram struct {
	Tenants   bool
	BatchSize int
	Appends   [][]scanEvent
	Views     []scanSpec
	// Staggered makes the builds take over from a process that has died, so that their first pages are not folded in bulk.
	// The views that fold only lists start first. The others join when the last view is some pages ahead.
	Staggered bool
}

func scanDrawProgram(t *rapid.T) scanProgram {
	p := scanProgram{Tenants: rapid.Bool().Draw(t, "tenants"), BatchSize: rapid.IntRange(4, 12).Draw(t, "batch size")}
	n := 0
	for i := range 50 {
		e := scanEvent{Stream: strconv.Itoa(i % 4)}
		if p.Tenants {
			e.Tenant = []string{"acme", "zeta", "zeta"}[i%3]
		}
		var events []scanEvent
		for _, traits := range rapid.SliceOfN(rapid.IntRange(0, 7), 3, 7).Draw(t, "kinds and headers") {
			n++
			e.N = n
			e.Kind = (traits + n) % 4
			e.HasHeader = traits >= 4 || n%5 == 0
			events = append(events, e)
		}
		p.Appends = append(p.Appends, events)
	}
	p.Views = []scanSpec{
		{Plains: true, Lists: true, Poison: scanPanics, Unique: true},
		{Plains: true, Lists: true, ListsByNumber: true},
		{Plains: true, Lists: true, Segments: rapid.IntRange(1, 2).Draw(t, "segments")},
		{Plains: true, Poison: rapid.IntRange(scanNoPoison, scanBreaksConstraint).Draw(t, "poison"), Unique: rapid.Bool().Draw(t, "unique index")},
		{Lists: true, Poison: scanBreaksConstraint},
	}
	other := rapid.IntRange(1, 3).Draw(t, "view with another catalog")
	for i := range p.Views {
		v := &p.Views[i]
		v.Name = fmt.Sprint("scanned", i)
		v.Factor = 2
		if i == other {
			v.Factor = 3
		}
		if folded := p.foldedBy(*v); v.Poison != scanNoPoison && len(folded) > 0 {
			v.PoisonAt = folded[len(folded)*rapid.IntRange(3, 7).Draw(t, "tenths before the poison")/10].N
		}
	}
	return p
}

// stagger sets Staggered, and adds the view that runs ahead.
func (p *scanProgram) stagger() {
	p.Staggered = true
	p.Views = append(p.Views, scanSpec{Name: "ahead", Factor: 3, Lists: true})
}

func (p scanProgram) foldedBy(v scanSpec) []scanEvent {
	return slices.DeleteFunc(slices.Concat(p.Appends...), func(e scanEvent) bool {
		return e.Kind == scanOfList && !v.Lists || e.Kind != scanOfList && !v.Plains
	})
}

// model is the oracle. It returns the rows of a view by tenant and key.
func (p scanProgram) model(v scanSpec) map[[2]string]scanRow {
	rows := map[[2]string]scanRow{}
	for _, e := range p.foldedBy(v) {
		key := [2]string{e.Tenant, e.Stream}
		if v.ListsByNumber && e.Kind == scanOfList {
			key[1] = strconv.Itoa(e.N % 3)
		}
		header := ""
		if e.HasHeader {
			header = "x"
		}
		for _, value := range [][]int{scanOfPlain: {e.N}, scanOfList: {e.N}, scanOfFormer: {v.Factor * e.N}, scanOfPair: {e.N, -e.N}}[e.Kind] {
			rows[key] = rows[key].observe(value, e.Stream, header)
		}
	}
	return rows
}

// view returns a version of v. Each fold passes its result through after.
func (v scanSpec) view(version int, after func(r scanRow, position int) scanRow) projection.View[string, scanRow] {
	view := projection.View[string, scanRow]{Name: v.Name, Version: version, CompatibleWith: version - 1, Events: scanCatalogs[v.Factor], Segments: v.Segments}
	// In generic code, On would not recognize ByStream, and a bulk would not look up the rows of a page together.
	if v.Plains {
		view.Folds = append(view.Folds, projection.On(projection.ByStream, scanFold(v, after, func(e scanPlain) int { return e.N })))
	}
	if v.Lists {
		key := projection.ByStream[scanList]
		if v.ListsByNumber {
			key = func(e projection.Event[scanList]) string { return fmt.Sprint(e.Position.Ordinal() % 3) }
		}
		view.Folds = append(view.Folds, projection.On(key, scanFold(v, after, func(e scanList) int {
			e.Items[0]++
			return e.Items[0] - 1
		})))
	}
	return view
}

// scanFold returns a fold that replaces the header with the name of its view. No other view may see that name. The view
// itself may, in another part of a split event or in a batch that is tried again.
func scanFold[E any](v scanSpec, after func(scanRow, int) scanRow, value func(E) int) func(scanRow, projection.Event[E]) scanRow {
	return func(r scanRow, e projection.Event[E]) scanRow {
		header := e.Metadata.Headers["note"]
		if header == v.Name {
			header = "x"
		} else if header != "" {
			e.Metadata.Headers["note"] = v.Name
		}
		return after(r.observe(value(e.Payload), e.Stream.ID, header), int(e.Position.Ordinal()))
	}
}
