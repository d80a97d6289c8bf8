package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/daybook-go/daybook"
	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/postgres"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/evolution/tagadmin"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/store/tagsql"
	"github.com/daybook-go/daybook/internal/testkit/apptest"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func joinedAs(id, handle string) eventstore.Event[any] {
	return memberEvent(id, 1, clubJoined{"red", handle})
}

func memberEvent(id string, version eventstore.Version, payload any) eventstore.Event[any] {
	return eventstore.Event[any]{Stream: eventstore.NewStreamID("member", id), Version: version, Payload: payload}
}

// manyMembers returns n members of the red team, whose handles are their IDs.
func manyMembers(prefix string, n int) (events []eventstore.Event[any]) {
	for i := range n {
		events = append(events, joinedAs(fmt.Sprint(prefix, i), fmt.Sprint(prefix, i)))
	}
	return events
}

func withoutErrors[E any](events []E) func(func(E, error) bool) {
	return func(yield func(E, error) bool) {
		for _, e := range events {
			if !yield(e, nil) {
				return
			}
		}
	}
}

func (c club) moveIn(events ...eventstore.Event[any]) error {
	_, err := c.Import(c.t.Context(), withoutErrors(events), daybook.ImportOptions{})
	return err
}

// encoded returns events as a program passes them to Store.Import.
func (c club) encoded(events ...eventstore.Event[any]) (list []eventstore.RecordedEvent) {
	for _, e := range events {
		data, err := c.members.Type().Catalog().Encode(e.Payload)
		livetest.Check(c.t, err)
		data.ID = uuid.New()
		list = append(list, eventstore.RecordedEvent{EventData: data, Stream: e.Stream, Version: e.Version, RecordedAt: time.Now()})
	}
	return list
}

// storeImport calls Store.Import, and returns what it has logged.
func storeImport(t *testing.T, pool *pgxpool.Pool, events []eventstore.RecordedEvent, inTx ...livetest.InlineFunc) string {
	t.Helper()
	var log livetest.LogBuffer
	cfg := pgstore.Config{Logger: log.Logger()}
	if len(inTx) > 0 {
		cfg.Inline = inTx[0]
	}
	_, err := livetest.Store(t, pool, cfg).Import(t.Context(), withoutErrors(events), pgstore.ImportConfig{})
	livetest.Check(t, err)
	return log.String()
}

func (c club) wantOwner(ctx context.Context, key eventstore.UniqueKey, value, want string) {
	c.t.Helper()
	if owner, _, err := key.Owner(ctx, c.Store(), value); owner.ID != want || err != nil {
		c.t.Fatalf("%q belongs to %q (error %v), want %q", value, owner.ID, err, want)
	}
}

func handleClub(t *testing.T) (*pgxpool.Pool, club) {
	t.Parallel()
	pool := pgtest.New(t, pgtest.WithMaxConns(8))
	return pool, migratedClub(t, pool, clubJoins(clubTeam, clubClaim), clubLeaves)
}

// No worker runs, so a name that stopped being ready would stay so.
func TestImportFailsNoSignUpOrLogin(t *testing.T) {
	_, c := handleClub(t)
	livetest.Check(t, c.add("first", clubJoined{"blue", "first"}))
	var done atomic.Bool
	var traffic sync.WaitGroup
	for worker := range 3 {
		traffic.Go(func() {
			for i, last := 0, false; !last && i < 10_000; i++ {
				last = done.Load()
				id := fmt.Sprint("live", worker, "-", i)
				_, found, loginErr := clubHandle.Owner(t.Context(), c.Store(), "first")
				_, readErr := c.teamSize("green")
				if err := errors.Join(loginErr, readErr, c.add(id, clubJoined{"blue", id})); err != nil || !found {
					t.Errorf("beside the import: found %v, error %v", found, err)
					return
				}
			}
		})
	}
	err := c.moveIn(manyMembers("m", 1000)...)
	done.Store(true)
	traffic.Wait()
	livetest.Check(t, err)
	c.wantTeam("red", 1000)
	c.wantOwner(t.Context(), clubHandle, "m999", "m999")
	if err := c.add("late", clubJoined{"blue", "m7"}); !errors.Is(err, eventstore.ErrTaken) {
		t.Errorf("a claim on an imported value: got %v, want ErrTaken", err)
	}
	livetest.Check(t, c.moveIn(manyMembers("m", 1000)...)) // a repeated import claims nothing
	livetest.Check(t, c.Migrate(t.Context()))              // the sample agrees
}

func TestImportRefusesATakenValue(t *testing.T) {
	pool, c := handleClub(t)
	livetest.Check(t, c.add("first", clubJoined{"blue", "ann"}))
	for want, events := range map[string][]eventstore.Event[any]{
		`event 2 (stream "member-b", version 1): the handle "ann" is already taken by stream "member-first"`: {joinedAs("a", "al"), joinedAs("b", "ann")},
		`event 3 (stream "member-a", version 2): the handle "bo" is already taken`: {
			joinedAs("a", "al"), joinedAs("b", "bo"), memberEvent("a", 2, clubJoined{"red", "bo"}),
		},
	} {
		err := c.moveIn(events...)
		apptest.WantError(t, err, want)
		if _, ok := errors.AsType[*eventstore.TakenError](err); !ok || livetest.QueryValue[int](t, pool, `SELECT count(*) FROM daybook.events`) != 1 {
			t.Errorf("got %v, want a TakenError and nothing stored", err)
		}
	}
	apptest.WantError(t, c.moveIn(append(manyMembers("m", 1300), joinedAs("twin", "m0"))...), `event 1301 (stream "member-twin"`)
}

func TestImportFollowsReleases(t *testing.T) {
	_, c := handleClub(t)
	livetest.Check(t, c.moveIn(joinedAs("stored", "ann")))
	livetest.Check(t, c.moveIn(
		joinedAs("a", "ann"), memberEvent("stored", 2, clubLeft{}), // the claim precedes the release
		joinedAs("b", "bo"), joinedAs("earlier", "bo"), memberEvent("earlier", 2, clubLeft{}),
		joinedAs("gone", "cy"), memberEvent("gone", 2, clubLeft{})))
	for handle, owner := range map[string]string{"ann": "a", "bo": "b", "cy": ""} {
		c.wantOwner(t.Context(), clubHandle, handle, owner)
	}
}

func TestStoreImportKeepsDuplicatesAsTheBackfillDoes(t *testing.T) {
	pool, c := handleClub(t)
	log := storeImport(t, pool, c.encoded(joinedAs("a", "ann"), joinedAs("twin", "ann"), joinedAs("b", "bo")))
	apptest.WantError(t, errors.New(log), "WARN", "several streams", "handle")
	storeImport(t, pool, c.encoded(joinedAs("earlier", "bo")))
	storeImport(t, pool, c.encoded(memberEvent("earlier", 2, clubLeft{})))
	c.wantOwner(t.Context(), clubHandle, "bo", "b")
	if s := tagStatus(t, pool, "handle"); s.State != tagadmin.Ready || fmt.Sprint(s.Duplicates) != "[{ann [member-a member-twin]}]" {
		t.Errorf("got %+v, want a ready key with the duplicate ann", s)
	}
}

func TestImportWarnsOfNamesThatItDelays(t *testing.T) {
	pool, c := handleClub(t)
	if log := storeImport(t, pool, c.encoded(joinedAs("a", "ann"))); log != "" {
		t.Errorf("an import with tags has logged %s", log)
	}
	events := c.encoded(joinedAs("b", "bo"), memberEvent("a", 2, clubLeft{}))
	events[1].Tags = nil // only the key depends on this type
	log := storeImport(t, pool, events)
	if !strings.Contains(log, "not ready") || !strings.Contains(log, "[handle]") || !strings.Contains(log, "App.Import") {
		t.Errorf("got the log %q, want a warning of the key alone", log)
	}
	c.wantTeam("red", 2)
	if err := c.moveIn(joinedAs("c", "ann")); !errors.Is(err, eventstore.ErrTagsNotReady) {
		t.Errorf("a claim that cannot be checked: got %v, want ErrTagsNotReady", err)
	}
	storeImport(t, pool, c.encoded(joinedAs("c", "ann"), joinedAs("twin", "bo"))) // while the backfill is due
	livetest.Check(t, c.Migrate(t.Context()))
	c.wantOwner(t.Context(), clubHandle, "ann", "c")
	if got := fmt.Sprint(tagStatus(t, pool, "handle").Duplicates); got != "[{bo [member-b member-twin]}]" {
		t.Errorf("got the duplicates %s, want bo", got)
	}
	names, err := tagadmin.Admin{DB: pool}.DelayedBy(t.Context(), []string{"club.joined", "other"})
	if !slices.Equal(names, []string{"handle", "team"}) {
		t.Errorf("got %q (error %v), want both names", names, err)
	}
}

func TestImportTagsThePayloadThatItStores(t *testing.T) {
	pool, c := handleClub(t)
	events := c.encoded(joinedAs("a", "template"), joinedAs("b", "bo"))
	events[0].Data = c.encoded(joinedAs("a", "ann"))[0].Data
	storeImport(t, pool, events[:1])
	c.wantOwner(t.Context(), clubHandle, "ann", "a")
	events[1].ContentType, events[1].Data = "application/json", []byte(`{"Team":"blue"}`)
	storeImport(t, pool, events[1:])
	c.wantNotReady()
}

func TestImportLocksKeysLikeAnAppend(t *testing.T) {
	pool, c := handleClub(t)
	const locksSQL = `SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`
	var most int
	var signUp chan error
	var decision chan int
	storeImport(t, pool, c.encoded(manyMembers("m", 5000)...), func(ctx context.Context, tx pgx.Tx, _ []eventstore.RecordedEvent) error {
		if most = max(most, livetest.QueryValue[int](t, tx, locksSQL)); signUp != nil {
			return nil
		}
		livetest.Check(t, c.add("other", clubJoined{"red", "other"})) // does not wait
		signUp, decision = make(chan error, 1), make(chan int, 1)
		go func() { signUp <- c.add("twin", clubJoined{"blue", "m0"}) }()
		go func() {
			var saw int
			_, err := aggregate.Transact(t.Context(), c.Store(), func(w *aggregate.Work) (err error) {
				if saw, err = aggregate.NewBoundary("team", countClubEvents, c.members.Type().Catalog()).Read(w, "red"); err != nil || saw > 1 {
					return err
				}
				return c.members.In(w, "second").Create(func(int) ([]any, error) { return []any{clubJoined{Team: "red"}}, nil })
			})
			if err != nil {
				t.Error(err)
			}
			decision <- saw
		}()
		livetest.Until(t, pool, "both wait", `SELECT count(*) = 2 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'`)
		return nil
	})
	if err, saw := <-signUp, <-decision; !errors.Is(err, eventstore.ErrTaken) || saw <= 1 {
		t.Errorf("the sign-up got %v, and the decision saw %d events; want both to see the import", err, saw)
	}
	if most > tagsql.ImportKeys+8 {
		t.Errorf("a transaction held %d advisory locks", most)
	}
}

func TestImportHashesPersonalValuesAndSkipsForgottenSubjects(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	fx, email := newPrivacyFixture(t), eventstore.UniqueKey{Name: "email"}
	c := newClub(t, fx.pool, privacy.LocalKeyset(fx.keyset),
		eventstore.TypeOf[clubMailed]("club.mailed", eventstore.Claims(email, func(e clubMailed) string { return e.Email })))
	apptest.Start(t, c.App)
	_, err := c.Forget(t.Context(), "ann", "test", "request")
	livetest.Check(t, err)
	mailed := func(id string) eventstore.Event[any] { return memberEvent(id, 1, clubMailed{id, "shared@example.com"}) }
	livetest.Check(t, c.moveIn(mailed("bob")))
	store, err := c.Open(t.Context())
	livetest.Check(t, err)
	_, err = store.Import(t.Context(), withoutErrors(c.encoded(mailed("ann"))), postgres.ImportConfig{RefuseTaken: true})
	livetest.Check(t, err)
	if got := livetest.QueryColumn[string](t, fx.pool, `SELECT subject || value FROM daybook.event_tags`); !slices.Equal(got, []string{"bob"}) {
		t.Errorf("got rows for %q, want bob without a value", got)
	}
	if err := c.moveIn(mailed("cy")); !errors.Is(err, eventstore.ErrTaken) || strings.Contains(err.Error(), "shared@") {
		t.Errorf("got %v, want ErrTaken without the value", err)
	}
	_, err = c.Forget(t.Context(), "bob", "test", "request")
	livetest.Check(t, err)
	livetest.Check(t, c.moveIn(mailed("cy")))
	c.wantOwner(t.Context(), email, "shared@example.com", "cy")
}
