package privacy_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/eventstore/privacy"
	"github.com/daybook-go/daybook/internal/privacy/keyring"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func customer(n int) Registered { return Registered{fmt.Sprint("c", n), fmt.Sprint("mail", n), ""} }

func TestUnavailableKeysAreNotAnErasure(t *testing.T) {
	f := newFixture(t)
	e := f.add(events, ann)
	f.restart()
	livetest.Exec(t, f.pool, `ALTER TABLE daybook.subject_keys RENAME TO away`)
	wantIs(t, decodeErr(e), privacy.ErrUnavailable)
	wantIs(t, f.tryAppend(write(events, bob)), privacy.ErrUnavailable)
	livetest.Exec(t, f.pool, `ALTER TABLE daybook.away RENAME TO subject_keys`)
	f.wantDecoded(events, e, ann)

	second := f.open(f.cfg)
	f.keys.Close()
	f.wantDecoded(events, e, ann)
	second.Close()
	wantIs(t, decodeErr(e), privacy.ErrNoKeys)
}

func TestCachedKeyExpiresWithItsLease(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	f := newFixture(t)
	e, other := f.add(events, ann), f.add(events, bob)
	f.wantDecoded(events, e, ann)
	for range 2 {
		if n := must(keyring.Destroy(t.Context(), f.pool, "", "ann")); n != 1 {
			t.Fatalf("%d erasures, want 1", n)
		}
	}
	wantIs(t, f.tryAppend(write(events, ann)), privacy.ErrForgotten)
	f.wantDecoded(events, other, bob)
	must(keyring.Destroy(t.Context(), f.pool, "", "bob"))
	livetest.Eventually(t, "the key is dropped", func() bool { return must(events.Decode(other)).(Registered).Email == privacy.ErasedFor("bob") })
}

// keyLoads counts the statements that load keys.
type keyLoads struct{ atomic.Int64 }

func (n *keyLoads) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.Contains(q.SQL, "wrapped") {
		n.Add(1)
	}
	return ctx
}

func (*keyLoads) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func TestKeysAreLoadedInBatchesIntoABoundedCache(t *testing.T) {
	f, payloads := newFixture(t), make([]any, 1500)
	for n := range payloads {
		payloads[n] = customer(n)
	}
	livetest.Check(t, f.tryAppend(write(events, payloads...)))
	livetest.Check(t, f.keys.Rotate(t.Context()))
	cfg, loads := f.pool.Config(), new(keyLoads)
	cfg.ConnConfig.Tracer = loads
	f.pool, f.cfg.CacheSize = livetest.Connect(t, cfg), 400
	f.restart()
	for range 2 {
		for e, err := range f.store.ReadStream(t.Context(), stream, eventstore.Range{}) {
			f.wantDecoded(events, must(e, err), payloads[e.Version-1])
		}
		if n := loads.Swap(0); n < 3 || n > 30 {
			t.Errorf("got %d loads for %d subjects, want 3 to 30", n, len(payloads))
		}
	}
}

// failingKMS fails after a limited number of encryptions.
type failingKMS struct {
	privacy.KMS
	left int
}

func (k *failingKMS) EncryptWithContext(ctx context.Context, plaintext, associated []byte) ([]byte, error) {
	if k.left--; k.left < 0 {
		return nil, errors.New("down")
	}
	return k.KMS.EncryptWithContext(ctx, plaintext, associated)
}

func TestRotationRetiresTheOldWrappingKey(t *testing.T) {
	f := newFixture(t)
	e, forgotten := f.add(events, ann), f.add(events, bob)
	f.forget("bob")
	backup := livetest.QueryValue[[]byte](t, f.pool, `SELECT wrapped FROM daybook.subject_keys WHERE subject = 'ann'`)
	old, next := f.cfg, newKeyset(t)
	f.cfg = privacy.Config{KMS: &failingKMS{next, 1}, OldKMS: old.KMS}
	if f.restart(); f.keys.Rotate(t.Context()) == nil {
		t.Fatal("the rotation was not interrupted")
	}
	f.cfg = privacy.Config{KMS: next}
	f.restart()
	f.wantDecoded(events, e, ann)
	livetest.Check(t, f.keys.Rotate(t.Context()))
	f.restart()
	f.wantDecoded(events, e, ann)
	f.wantDecoded(events, forgotten, Registered{"bob", privacy.ErasedFor("bob"), "free"})

	_, err := privacy.Open(t.Context(), f.pool, old)
	wantIs(t, err, privacy.ErrUnavailable)
	livetest.Exec(t, f.pool, `UPDATE daybook.subject_keys SET wrapped = $1 WHERE subject = 'ann'`, backup)
	f.restart()
	wantIs(t, decodeErr(e), privacy.ErrTampered)
}

func TestConcurrentWritersAndRotationsLoseNoKey(t *testing.T) {
	f := newFixture(t)
	livetest.Check(t, privacy.AddLocalKey(string(f.cfg.KMS.(privacy.LocalKeyset))))
	var group errgroup.Group
	for range 3 {
		operator := f.open(f.cfg)
		group.Go(func() error {
			defer operator.Close()
			for n := range 15 {
				if err := f.tryAppend(write(events, customer(n))); err != nil {
					return err
				}
				if err := operator.Rotate(t.Context()); err != nil && !strings.Contains(err.Error(), "another rotation") {
					return err
				}
			}
			return nil
		})
	}
	livetest.Check(t, group.Wait())
	f.restart()
	for _, e := range f.read() {
		livetest.Check(t, decodeErr(e))
	}
}

func TestLocalKeyset(t *testing.T) {
	f := newFixture(t)
	path := string(f.cfg.KMS.(privacy.LocalKeyset))
	if mode := must(os.Stat(path)).Mode().Perm(); mode != 0o600 {
		t.Errorf("got file mode %v, want 0600", mode)
	}
	text := string(must(os.ReadFile(path)))
	livetest.Check(t, os.WriteFile(path, []byte("\ufeff"+text+"\r\n"), 0))
	t.Setenv(privacy.KeysetEnv, path)
	f.open(privacy.Config{})

	for _, damaged := range []string{"", "{}", text[:len(text)-5]} {
		livetest.Check(t, os.WriteFile(path, []byte(damaged), 0))
		if err := privacy.AddLocalKey(path); !strings.Contains(fmt.Sprint(err), "not a cleartext Tink") || string(must(os.ReadFile(path))) != damaged {
			t.Errorf("adding a key to a damaged file: got %v, want a parse error and an unchanged file", err)
		}
	}
	for _, value := range []string{"", path + ".missing", text} {
		t.Setenv(privacy.KeysetEnv, value)
		_, err := privacy.Open(t.Context(), f.pool, privacy.Config{})
		if wantIs(t, err, privacy.ErrUnavailable); strings.Contains(err.Error(), "keyData") {
			t.Error("the error quotes the keyset")
		}
	}
	_, err := privacy.Open(t.Context(), f.pool, privacy.Config{KMS: privacy.LocalKeyset("missing.json")})
	if got := fmt.Sprint(err); !strings.Contains(got, `keyset file "missing.json" does not exist: correct the path`) || strings.Contains(got, "keyset.Handle") {
		t.Errorf("got %s, want only the missing file and the remedy", got)
	}
}

func TestCachedKeyReadsEventsWrittenAfterErasure(t *testing.T) {
	f, erased := newFixture(t), Registered{"ann", privacy.ErasedFor("ann"), "pro"}
	before := f.add(events, ann)
	key := livetest.QueryValue[[]byte](t, f.pool, `SELECT wrapped FROM daybook.subject_keys`)
	f.forget("ann")
	after := f.add(events, erased)

	// Restore the key and cache it, to simulate a process that has not seen the erasure yet.
	livetest.Exec(t, f.pool, `UPDATE daybook.subject_keys SET wrapped = $1, erasure = NULL`, key)
	f.restart()
	f.wantDecoded(events, before, ann)
	wantIs(t, decodeErr(after), privacy.ErrTampered) // removing the ciphertext does not fake an erasure
	must(keyring.Destroy(t.Context(), f.pool, "", "ann"))
	f.wantDecoded(events, after, erased)
}
