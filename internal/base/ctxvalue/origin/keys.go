package origin

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/ctxvalue/keydetail"
)

const (
	// separator follows the request's key in a derived key. A header cannot contain it, so no client chooses such a key.
	separator    = "§"
	maxKeyLength = 255

	// NameRemedy is the advice for a handler whose commands cannot be numbered.
	NameRemedy = "name each command with bus.WithKey(commandhttp.KeyFor(ctx, name))"
)

// Keys gives each command of a request its own key, under which a retry gets its first outcome. Keys are stored, so
// their form must not change. Keys is safe for concurrent use.
type Keys struct {
	key      string
	missing  error
	digest   func() []byte
	compared atomic.Bool // the digest is known to be that of the key's first request
	disabled atomic.Bool

	numbers numbers
	names   sync.Map // the *name of each key that Named has returned
}

// NewKeys returns the keys of a request with the given key. If that is empty, each command fails with missing, unless
// missing is nil. digest returns the digest of the request, or nil if only its commands can be compared.
func NewKeys(key string, missing error, digest func() []byte) *Keys {
	return &Keys{key: key, missing: missing, digest: digest, numbers: numbers{turn: newTurn(), series: map[Series]*series{}}}
}

// Disable treats the request as one without a key from now on.
func (k *Keys) Disable() { k.disabled.Store(true) }

// HasKey reports whether the request has a key.
func (k *Keys) HasKey() bool { return k.key != "" && !k.disabled.Load() }

// Named returns the key for the command that the program calls text, or "" if the request has no key.
func (k *Keys) Named(text string) string {
	if !k.HasKey() {
		return ""
	}
	key := derive(k.key, strconv.QuoteToASCII(text))
	k.names.LoadOrStore(key, &name{key: key, turn: newTurn()})
	return key
}

// IsNamed reports whether [Keys.Named] has returned key.
func (k *Keys) IsNamed(key string) bool {
	_, named := k.names.Load(key)
	return named
}

// Covers reports whether a command with key belongs to [Keys.Send]. Any other key is the program's own.
func (k *Keys) Covers(key string) bool {
	return key == "" || k.HasKey() && key == k.key || k.IsNamed(key)
}

func derive(key, suffix string) string {
	key += separator + suffix
	if len(key) <= maxKeyLength {
		return key
	}
	sum := sha256.Sum256([]byte(key))
	return separator + hex.EncodeToString(sum[:])
}

// State says what a key holds after a command was sent under it.
type State int

const (
	// Unknown means that the command has failed, and may succeed or have succeeded under the key.
	Unknown State = iota
	// Free means that the command was rejected without an outcome.
	Free
	// Own means that the key holds the outcome of the command.
	Own
	// Repeated means that it already did.
	Repeated
	// Other means that the key holds another command.
	Other
)

// Series identifies the commands whose keys are stored in one place, and can therefore be compared.
type Series struct {
	// Store is the epoch of the store, if it is known.
	Store uuid.UUID
	// Name is empty for the commands that a store executes under their keys. The first of them has the request's key.
	Name string
}

// Command is a command that takes its key from the request.
type Command struct {
	// Key is the key that the handler has passed. [Keys.Covers] must accept it.
	Key    string
	Series Series
	// Type and Target identify the command if its handler sends it again.
	Type, Target string
	// Send sends the command under a key. The key is empty if the request has none, and needs none.
	Send  func(ctx context.Context, key string) (State, error)
	Place Place
	// IsQueued is set if Send only queues the command. It reports whether any command was queued under a key.
	IsQueued func(ctx context.Context, key string) (bool, error)
}

// isUsed reports whether key holds any command.
func (c Command) isUsed(ctx context.Context, key string) (bool, error) {
	if c.IsQueued != nil {
		if queued, err := c.IsQueued(ctx, key); queued || err != nil {
			return queued, err
		}
	}
	return c.Place.Holds(ctx, key)
}

// Send sends c under the key that it had in an earlier attempt of the request, or else under a free one. It fails with
// eventstore.ErrReusedKey if the request's key was used with another digest.
func (k *Keys) Send(ctx context.Context, c Command) error {
	named, isNamed := k.names.Load(c.Key)
	switch {
	case isNamed:
		return named.(*name).send(ctx, k.withDigest(c, true))
	case k.HasKey():
		return k.sendNumbered(ctx, k.withDigest(c, c.IsQueued != nil || c.Series.Name != ""))
	case k.missing != nil:
		return k.missing
	}
	_, err := c.Send(ctx, "")
	return err
}

// withDigest makes c compare the request's digest. The outcome of a command holds the digest at no further cost. That is
// not enough if c stores no outcome now, or if another request would not try its key. The digest then gets a key of its own.
func (k *Keys) withDigest(c Command, needsOwnKey bool) Command {
	digest, send := k.digest(), c.Send
	if digest == nil {
		return c
	}
	c.Send = func(ctx context.Context, key string) (State, error) {
		var place Place
		if needsOwnKey && !k.compared.Load() {
			place = c.Place
		}
		recorded, err := place.find(ctx, derive(k.key, "digest"), digest)
		if err != nil {
			return Unknown, err
		}
		state, err := send(keydetail.WithDigest(ctx, key, digest), key)
		if state != Own && state != Repeated {
			return state, err
		}
		if place.Store != nil && !recorded && state == Own {
			// The command has taken effect, so it must not fail. Without the record, a retry is compared by its commands.
			_, _ = place.record(ctx, derive(k.key, "digest"), digest, nil)
		}
		if !joined.Active(ctx) { // a transaction may roll back
			k.compared.Store(true)
		}
		return state, err
	}
	return c
}

// turn lets commands run one at a time.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t turn) release() { <-t }
