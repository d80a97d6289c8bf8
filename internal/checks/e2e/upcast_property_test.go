package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/aggregate/aggregatetest"
	"github.com/daybook-go/daybook/daybooktest"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/memory"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
	"github.com/daybook-go/daybook/outbox"
	"github.com/daybook-go/daybook/outbox/inbox"
	"github.com/daybook-go/daybook/projection/admin"
	"github.com/daybook-go/daybook/projection/projectiontest"
	"github.com/daybook-go/daybook/snapshot"
)

// chargeRelease describes how one release stored a charge. Upcasting a stored amount n gives n*factor + offset.
type chargeRelease struct {
	name, field             string
	version, factor, offset int
}

// predecessor is the version of a charge that one Upcast step converts to T.
type predecessor[T any] charged

func doubleInto[T ~struct{ Cents int }](from, plus int) eventstore.TypeOption {
	return eventstore.Upcast(from, func(c predecessor[T]) (T, error) { return T{2*c.Cents + plus}, nil })
}

// doublings holds the constructors of the Upcast steps, from the newest step to the oldest.
var doublings = []func(from, plus int) eventstore.TypeOption{
	doubleInto[charged], doubleInto[predecessor[charged]], doubleInto[predecessor[predecessor[charged]]],
	doubleInto[predecessor[predecessor[predecessor[charged]]]], doubleInto[predecessor[predecessor[predecessor[predecessor[charged]]]]],
}

// randomChain generates earlier releases by applying one random change at a time to the current release. It returns the
// catalog that reads all of them, and the releases from newest to oldest.
func randomChain(r *rand.Rand) (*eventstore.Catalog, []chargeRelease) {
	release := chargeRelease{name: "tab.charged", field: "Cents", version: 2 + r.IntN(5), factor: 1}
	releases := []chargeRelease{release}
	var opts []eventstore.TypeOption
	for release.version--; release.version > 0; release.version-- {
		if k := r.IntN(9); release.field == "Cents" && r.IntN(3) > 0 {
			opts = append(opts, doublings[len(releases)-1](release.version, k))
			release.factor, release.offset = 2*release.factor, release.offset+k*release.factor
		} else {
			earlier := fmt.Sprint("Amount", release.version)
			opts, release.field = append(opts, eventstore.RenameField(release.version, earlier, release.field)), earlier
		}
		if r.IntN(2) == 0 {
			release.name = fmt.Sprint("tab.charged", release.version)
			opts = append(opts, eventstore.RenamedFrom(release.name))
		}
		releases = append(releases, release)
	}
	r.Shuffle(len(opts), func(i, j int) { opts[i], opts[j] = opts[j], opts[i] })
	return tabEvents(eventstore.TypeOf[charged]("tab.charged", opts...)), releases
}

// randomHistory returns stored events and the expected state after each event. It computes the states without
// upcasters.
func randomHistory(t *testing.T, r *rand.Rand, events *eventstore.Catalog, releases []chargeRelease) (history []eventstore.EventData, states []tab) {
	var state tab
	for range 20 {
		switch n := r.IntN(100); r.IntN(6) {
		case 0:
			history = append(history, encodeTab(t, oldTabEvents, remarked{"x"})...)
		case 1:
			history, state = append(history, encodeTab(t, events, tipped{n})...), state.add(tipped{n})
		case 2:
			bill := billed{r.Perm(n % 5)}
			parts, _ := bill.split()
			history, state.Lines = append(history, encodeTab(t, oldTabEvents, bill)...), state.Lines+tabOf(parts...).Lines
		default:
			release, codec := releases[r.IntN(len(releases))], []eventstore.Codec{eventstore.Msgpack, eventstore.JSON}[r.IntN(2)]
			data, err := codec.Marshal(map[string]int{release.field: n})
			livetest.Check(t, err)
			history = append(history, eventstore.EventData{Type: release.name, SchemaVersion: release.version, ContentType: codec.ContentType(), Data: data})
			state = state.add(charged{n*release.factor + release.offset})
		}
		states = append(states, state)
	}
	return history, states
}

func TestRandomHistoriesReadTheSameInMemory(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r, store := rand.New(rand.NewPCG(seed, 0)), memory.New(memory.Config{})
			events, releases := randomChain(r)
			history, states := randomHistory(t, r, events, releases)
			cached := aggregate.NewRepository(store, tabType(events), aggregate.WithCache(1<<20))
			withSnapshots := aggregate.NewRepository(store, tabType(events), aggregate.WithSnapshots(store.Snapshots(), snapshot.Every(5)))
			check := func(reader string, tabs *aggregate.Repository[tab, any], i int, opts ...aggregate.LoadOption) {
				got, err := tabs.Load(t.Context(), "1", opts...)
				if err != nil || int(got.Version) != i+1 {
					t.Fatalf("%s: version %d, want %d: %v", reader, got.Version, i+1, err)
				}
				wantTab(t, reader, got.State, states[i])
			}
			var given []any
			for i := range history {
				appendTab(t, store, "1", history[i:i+1])
				if given = append(given, history[i]); r.IntN(5) == 0 {
					livetest.Check(t, withSnapshots.Snapshots().Rebuild(t.Context(), "1"))
				}
				check("cache", cached, i)
				check("snapshot", withSnapshots, i)
				check("AtVersion", cached, i/2, aggregate.AtVersion(eventstore.Version(i/2+1)))
			}
			want := states[len(states)-1]
			aggregatetest.For(t, tabType(events)).GivenStored(history...).ThenState(want)
			view := tabView("tabs", events, tabFold[charged](), tabFold[tipped]())
			wantTab(t, "Replay", projectiontest.Fold(t, view, projectiontest.In("tab-1", given...))["1"], want)
		})
	}
}

func TestRandomHistoriesReadTheSameOnPostgreSQL(t *testing.T) {
	t.Parallel()
	testscale.Long(t)
	for seed, source := range []string{"log", "broker"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(uint64(seed), 1))
			events, releases := randomChain(r)
			channel := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
			t.Cleanup(func() { livetest.Check(t, channel.Close()) })
			view := tabView("tabs", events, tabFold[charged](), tabFold[tipped]())
			inlineView, inlineHandlers := tabView("inline_tabs", events, view.Folds...), tabHandlers("inline_handlers", events)
			inlineView.Inline, inlineHandlers.Inline = true, true
			var tabs *aggregate.Repository[tab, any]
			app := daybooktest.Start(t, daybook.Config{}, func(app *daybook.App) {
				tabs = daybook.Aggregate(app, tabType(events))
				app.Project(view, inlineView, tabHandlers("handlers", events), inlineHandlers, tabView("charges", events, tabFold[charged]()))
				app.Publish("tabs", channel)
				app.Inbox(channel, inbox.Config{Name: "inbox", Topic: "tabs"}, tabInbox(events))
				if source == "broker" {
					app.Subscribe(channel, outbox.SubscriptionConfig{Topic: "tabs"})
				}
			})
			livetest.Exec(t, app.Pool, createTabLines)
			wants := map[string]tab{}
			for _, id := range []string{"1", "2", "3"} {
				history, states := randomHistory(t, r, events, releases)
				appendTab(t, app.Store(), id, history)
				wants[id] = states[len(states)-1]
			}
			check := func() {
				app.Settle(t)
				for id, want := range wants {
					loaded, err := tabs.Load(t.Context(), id)
					livetest.Check(t, err)
					wantTab(t, "aggregate", loaded.State, want)
					for _, name := range []string{view.Name, inlineView.Name} {
						wantTab(t, name, tab{livetest.QueryValue[string](t, app.Pool, "SELECT lines FROM readmodels."+name+" WHERE key = $1", id)}, want)
					}
					for _, reader := range []string{"handlers", "inline_handlers", "inbox"} {
						livetest.Until(t, app.Pool, reader+" reads tab "+id, "SELECT ("+selectTabLines+") = $3", reader, id, want.Lines)
					}
				}
			}
			check()
			ops := admin.New(app.Pool, "")
			if report, err := ops.Verify(t.Context(), "charges", nil); err != nil || report.Rows != 3 || report.Different != 0 {
				t.Errorf("Verify: %+v, %v", report, err)
			}
			for _, name := range []string{view.Name, inlineView.Name} {
				livetest.Exec(t, app.Pool, "UPDATE readmodels."+name+"_v1 SET lines = 'wrong'")
				livetest.Check(t, ops.Rebuild(t.Context(), name))
			}
			check()
		})
	}
}
