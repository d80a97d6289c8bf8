package boundaries

import (
	"errors"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/aggregate"
	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/eventstore/privacy/erasure"
	"github.com/daybook-go/daybook/internal/ops/erasing"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
)

func TestClaimAndRelease(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		livetest.Check(t, put(t, s, "1", Named{"Ann"}, Named{"Bo"}, Named{"ANN"}))
		wantOwner(t, s, names, "aNN", "1")

		err := put(t, s, "2", Named{"Cy"}, Named{"ann"})
		if taken, ok := errors.AsType[*eventstore.TakenError](err); !ok || *taken != (eventstore.TakenError{Key: "name", Value: "ann", Owner: things.Stream("1")}) {
			t.Fatalf("got %#v, want the taken value and its owner", err)
		}
		wantOwner(t, s, names, "cy", "")

		livetest.Check(t, put(t, s, "2", Unnamed{"ann"}, Renamed{"Cy"})) // neither affects another stream
		wantOwner(t, s, names, "ann", "1")
		livetest.Check(t, put(t, s, "1", Unnamed{"ann"}))
		livetest.Check(t, put(t, s, "2", Named{"ann"}))
		wantOwner(t, s, names, "bo", "1")

		livetest.Check(t, put(t, s, "2", Renamed{"ann"}))
		wantOwner(t, s, names, "ann", "2")
		wantOwner(t, s, names, "cy", "")
	})
}

func TestClaimsOfOneAppend(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		both := func(first, second []any) error {
			_, err := s.Append(t.Context(), write(t, "1", first...), write(t, "2", second...))
			return err
		}
		wantIs(t, both([]any{Named{"ann"}}, []any{Named{"ann"}}), eventstore.ErrTaken)
		livetest.Check(t, both([]any{Named{"ann"}}, []any{Named{"bo"}}))
		livetest.Check(t, both([]any{Renamed{"bo"}}, []any{Renamed{"ann"}})) // a swap
		wantOwner(t, s, names, "ann", "2")
		livetest.Check(t, both([]any{Named{"ann"}}, []any{Unnamed{"ann"}}))
		wantIs(t, both([]any{Unnamed{"ann"}, Named{"ann"}}, []any{Named{"ann"}}), eventstore.ErrTaken)
		wantOwner(t, s, names, "ann", "1")
		wantOwner(t, s, names, "bo", "1")
	})
}

func TestTakenIsAStoredRefusal(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		name := func(id, key string) error {
			_, err := aggregate.NewRepository(s, things).Handle(t.Context(), id, decided(Named{"ann"}), aggregate.WithIdempotencyKey(key, aggregate.ForRequest(nil)))
			return err
		}
		livetest.Check(t, name("1", "first"))
		wantIs(t, name("2", "second"), eventstore.ErrTaken)
		livetest.Check(t, put(t, s, "1", Unnamed{"ann"}))
		wantIs(t, name("2", "second"), eventstore.ErrTaken)
		livetest.Check(t, name("2", "third"))
		livetest.Check(t, name("1", "first")) // a duplicate gets its first result
		wantOwner(t, s, names, "ann", "2")
	})
}

func TestConcurrentClaims(t *testing.T) {
	onBothStores(t, func(t *testing.T, s store) {
		const values = 12
		var wg sync.WaitGroup
		var won atomic.Int32
		for caller := range 24 {
			wg.Go(func() {
				for i := range values {
					if err := put(t, s, "", Named{strconv.Itoa((caller/2 + i) % values)}); err == nil {
						won.Add(1)
					} else if !errors.Is(err, eventstore.ErrTaken) {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if won.Load() != values {
			t.Errorf("%d claims on %d values succeeded", won.Load(), values)
		}
	})
}

func TestPersonalValuesAreHashedAndFreed(t *testing.T) {
	t.Parallel()
	type Paired struct {
		A, B  string
		MailA string `privacy:"personal,subject=A"`
		MailB string `privacy:"personal,subject=B"`
		Room  string
	}
	mail := eventstore.UniqueKey{Name: "mail", Normalize: strings.ToUpper}
	catalog := eventstore.NewCatalog(eventstore.TypeOf[Paired]("paired",
		eventstore.Claims(mail, func(e Paired) []string { return []string{e.MailA, e.MailB} }),
		eventstore.Tagged("domain", func(e Paired) string { return strings.Split(e.MailA, "@")[1] }),
		eventstore.Tagged("room", func(e Paired) string { return e.Room })))
	pool, s := newPostgres(t)
	markReady(t, pool, catalog)
	keyset := filepath.Join(t.TempDir(), "keys")
	livetest.Check(t, privacy.AddLocalKey(keyset))
	keys, err := privacy.Open(t.Context(), pool, privacy.Config{KMS: privacy.LocalKeyset(keyset)})
	livetest.Check(t, err)
	defer keys.Close()
	pair := func(id string, e Paired) error {
		data, err := catalog.Encode(e)
		livetest.Check(t, err)
		_, err = s.Append(t.Context(), eventstore.To(things.Stream(id), eventstore.AnyVersion, data))
		return err
	}
	wantRows := func(want string) {
		t.Helper()
		got := livetest.QueryValue[string](t, pool, `
SELECT string_agg(concat_ws(':', name, subject, value), ' ' ORDER BY position, name, subject) FROM daybook.event_tags`)
		if got != want {
			t.Errorf("got the rows %q, want %q", got, want)
		}
	}

	livetest.Check(t, pair("1", Paired{"a", "b", "ann@example.org", "bo@example.org", "r"}))
	wantRows("domain:a: mail:a: mail:b: room::r")
	if err := pair("2", Paired{"c", "d", "ann@example.org", "", ""}); !errors.Is(err, eventstore.ErrTaken) || err.Error() != "the mail is already taken" {
		t.Errorf("got %v, want a refusal without the value", err)
	}

	livetest.Check(t, erasing.New(pool, "").Start(t.Context(), erasure.Request{Subject: "a", Actor: "test", Reason: "test"}))
	wantRows("mail:b: room::r")
	wantOwner(t, s, mail, "ann@example.org", "")
	wantOwner(t, s, mail, "bo@example.org", "1")

	livetest.Check(t, pair("1", Paired{"a", "b", privacy.ErasedFor("a"), "bo@example.org", ""}))
	wantRows("mail:b: room::r mail:b:")
	livetest.Check(t, pair("2", Paired{"c", "d", "ann@example.org", "", ""}))
}
