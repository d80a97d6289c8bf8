package privacy_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgxpool"
	"go.uber.org/goleak"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/store/pgstore"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/pgtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type Registered struct {
	Customer string `privacy:"subject"`
	Email    string `privacy:"personal"`
	Plan     string
}

var (
	events   = catalogOf[Registered]()
	stream   = eventstore.NewStreamID("customer", "all")
	ann, bob = Registered{"ann", "PII-ann@example.com", "pro"}, Registered{"bob", "PII-bob@example.com", "free"}
)

func catalogOf[E any](opts ...eventstore.TypeOption) *eventstore.Catalog {
	return eventstore.NewCatalog(eventstore.TypeOf[E]("registered", opts...))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newKeyset(t testing.TB) privacy.LocalKeyset {
	path := filepath.Join(t.TempDir(), "keyset.json")
	livetest.Check(t, privacy.AddLocalKey(path))
	return privacy.LocalKeyset(path)
}

// fixture is a database with a store and open keys.
type fixture struct {
	testing.TB
	pool  *pgxpool.Pool
	store *pgstore.Store
	cfg   privacy.Config
	keys  *privacy.Keys
}

func newFixture(t testing.TB) *fixture {
	f := &fixture{TB: t, pool: pgtest.New(t), cfg: privacy.Config{KMS: newKeyset(t)}}
	f.store, f.keys = livetest.Store(t, f.pool, pgstore.Config{}), f.open(f.cfg)
	return f
}

func (f *fixture) open(cfg privacy.Config) *privacy.Keys {
	f.Helper()
	keys, err := privacy.Open(f.Context(), f.pool, cfg)
	livetest.Check(f, err)
	f.Cleanup(keys.Close)
	return keys
}

// restart reopens the keys, which empties the cache.
func (f *fixture) restart() {
	f.keys.Close()
	f.keys = f.open(f.cfg)
}

func (f *fixture) forget(subject string) {
	must(keyring.Destroy(f.Context(), f.pool, "", subject))
	f.restart()
}

func write(c *eventstore.Catalog, payloads ...any) eventstore.Write {
	w := eventstore.To(stream, eventstore.AnyVersion)
	for _, p := range payloads {
		w.Events = append(w.Events, must(c.Encode(p)))
	}
	return w
}

func (f *fixture) tryAppend(w eventstore.Write) error {
	_, err := f.store.Append(f.Context(), w)
	return err
}

// add appends an event and returns it as stored.
func (f *fixture) add(c *eventstore.Catalog, payload any) eventstore.RecordedEvent {
	f.Helper()
	livetest.Check(f, f.tryAppend(write(c, payload)))
	all := f.read()
	return all[len(all)-1]
}

func (f *fixture) read() (all []eventstore.RecordedEvent) {
	for e, err := range f.store.ReadStream(f.Context(), stream, eventstore.Range{}) {
		all = append(all, must(e, err))
	}
	return all
}

func (f *fixture) wantDecoded(c *eventstore.Catalog, e eventstore.RecordedEvent, want any) {
	f.Helper()
	got, err := c.Decode(e)
	livetest.Check(f, err)
	if diff := cmp.Diff(want, got); diff != "" {
		f.Fatalf("-want +got:\n%s", diff)
	}
}

func decodeErr(e eventstore.RecordedEvent) error {
	_, err := events.Decode(e)
	return err
}

func wantIs(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}
