package personal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
)

// Package privacy exports and documents these errors.
var (
	ErrUnavailable = errors.New("privacy: keys are unavailable")
	ErrNoKeys      = fmt.Errorf("%w: this process has not opened them: set daybook.Config.Privacy", ErrUnavailable)
	ErrTampered    = errors.New("privacy: encrypted data is damaged or was moved")
	ErrForgotten   = errors.New("privacy: the subject was forgotten")
)

// Key is the key of one subject. A forgotten subject has the key nil.
type Key interface {
	Encrypt(plaintext, associatedData []byte) ([]byte, error)
	Decrypt(ciphertext, associatedData []byte) ([]byte, error)
}

// Source provides the keys of one store.
type Source interface {
	// ReadKey returns the key of a subject, from the cache if allowed. A subject that never had one is [ErrTampered].
	ReadKey(subject []byte, cached bool) (Key, error)
	// WriteKeys returns the keys of subjects, and creates the missing ones.
	WriteKeys(ctx context.Context, subjects []string) (map[string]Key, error)
	// Expect announces a call of ReadKey, so that keys can be loaded in batches. It does no I/O.
	Expect(subject []byte)
	// Erasures counts the forgotten subjects. After it returns, ReadKey returns nil for all of them.
	Erasures(ctx context.Context) (Erasures, error)
}

// Keyring identifies the keys of one store.
type Keyring struct {
	ID uuid.UUID
	// Location names database and schema. A copy of a database has the ID of the original.
	Location string
}

type registration struct {
	Keyring
	source Source
}

// registry lists the open keyrings of the process. Catalogs and codecs are shared by all stores and take no context, so
// an envelope names its keyring.
var registry struct {
	mu   sync.Mutex // serializes writers
	open atomic.Pointer[[]*registration]
}

func registered() []*registration {
	if open := registry.open.Load(); open != nil {
		return *open
	}
	return nil
}

// lookup returns the oldest registration of a keyring, or nil.
func lookup(id uuid.UUID) *registration {
	for _, r := range registered() {
		if r.ID == id {
			return r
		}
	}
	return nil
}

// Register makes a keyring available in the process until unregister is called.
func Register(ring Keyring, source Source) (unregister func(), err error) {
	registry.mu.Lock()
	defer registry.mu.Unlock()
	if other := lookup(ring.ID); other != nil && other.Location != ring.Location {
		return nil, fmt.Errorf("privacy: %s and %s are copies of one store: close the keys of one before opening the other", other.Location, ring.Location)
	}
	r := &registration{ring, source}
	registry.open.Store(new(append(slices.Clone(registered()), r)))
	return func() {
		registry.mu.Lock()
		defer registry.mu.Unlock()
		registry.open.Store(new(slices.DeleteFunc(slices.Clone(registered()), func(other *registration) bool { return other == r })))
	}, nil
}

// AnyOpen reports whether the process has an open keyring.
func AnyOpen() bool { return len(registered()) > 0 }

// Keys refers to an open keyring.
type Keys struct {
	id uuid.UUID
	// Tenants means that the store has tenants, each with its own subjects.
	Tenants bool
}

// Keys returns [ErrNoKeys] unless the keyring is open.
func (ring Keyring) Keys() (Keys, error) {
	if r := lookup(ring.ID); r == nil || r.Keyring != ring {
		return Keys{}, ErrNoKeys
	}
	return Keys{id: ring.ID}, nil
}

// use calls f with the source of k. If that is closed meanwhile, another registration of the keyring takes over.
func use[T any](k Keys, f func(Source) (T, error)) (none T, _ error) {
	for r := lookup(k.id); r != nil; r = lookup(k.id) {
		if result, err := f(r.source); err == nil || lookup(k.id) == r {
			return result, err
		}
	}
	return none, ErrNoKeys
}

// Erasures counts the forgotten subjects. Afterwards, [Reveal] returns no value of any of them.
func (k Keys) Erasures(ctx context.Context) (Erasures, error) {
	return use(k, func(s Source) (Erasures, error) { return s.Erasures(ctx) })
}

// Expect announces that data may be decoded soon. Readers call it for each payload of a page.
func Expect(data []byte) {
	var e envelope
	if !IsEnvelope(data) || !e.parse(data) {
		return
	}
	if r := lookup(e.keys().id); r != nil {
		for range e.count {
			subject, _ := e.next()
			r.source.Expect(subject)
		}
	}
}
