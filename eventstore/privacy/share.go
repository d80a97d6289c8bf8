package privacy

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/daybook-go/daybook/internal/privacy/keyring"
)

// sharePatience is the longest that one statement holds up the calls of others, for example while it waits for a lock.
const sharePatience = time.Second

// sharedStatement lets concurrent calls share a statement about keys. A call joins only a statement that has not been
// sent, so it sees every earlier commit. If a shared statement fails or is slow, each call repeats it alone, and so gets
// its own error. The statement must therefore be idempotent.
type sharedStatement struct {
	run      func(context.Context, keyring.Keys) (keyring.Keys, error)
	lifetime context.Context
	turn     chan struct{}    // holds a token while a statement runs
	waiting  chan *sharedCall // unbuffered: its senders are the waiting calls
}

type sharedCall struct {
	keys   keyring.Keys
	result chan keyring.Keys // closed without a value if the call must run alone
}

func newSharedStatement(lifetime context.Context, run func(context.Context, keyring.Keys) (keyring.Keys, error)) *sharedStatement {
	return &sharedStatement{run: run, lifetime: lifetime, turn: make(chan struct{}, 1), waiting: make(chan *sharedCall)}
}

// call runs the statement for keys. The result may include the subjects of other calls, and must not be modified.
func (s *sharedStatement) call(ctx context.Context, keys keyring.Keys) (keyring.Keys, error) {
	own := &sharedCall{keys: keys, result: make(chan keyring.Keys, 1)}
	select {
	case s.turn <- struct{}{}:
		calls, merged := s.takeWaiting(own)
		if len(calls) == 1 {
			return s.runInTurn(ctx, keys)
		}
		go s.runShared(calls, merged) // it must outlive a cancelled caller
	case s.waiting <- own:
	case <-ctx.Done():
		return keyring.Keys{}, ctx.Err()
	}
	select {
	case result, shared := <-own.result:
		if shared {
			return result, nil
		}
		return s.run(ctx, keys)
	case <-ctx.Done():
		return keyring.Keys{}, ctx.Err()
	}
}

// takeWaiting returns first and the waiting calls that can share its statement, and the keys of them all.
func (s *sharedStatement) takeWaiting(first *sharedCall) (calls []*sharedCall, merged keyring.Keys) {
	merged.Root = first.keys.Root
	for c := first; ; {
		if bytes.Equal(c.keys.Root, merged.Root) {
			calls = append(calls, c)
			merged.Subjects = append(merged.Subjects, c.keys.Subjects...)
			merged.Wrapped = append(merged.Wrapped, c.keys.Wrapped...)
		} else { // a rotation is under way, and a statement checks only one root keyset
			close(c.result)
		}
		if len(merged.Subjects) >= batchSize {
			return calls, merged
		}
		select {
		case c = <-s.waiting:
		default:
			return calls, merged
		}
	}
}

// runInTurn runs the statement, and passes the turn on when it ends or is slow.
func (s *sharedStatement) runInTurn(ctx context.Context, keys keyring.Keys) (keyring.Keys, error) {
	release := sync.OnceFunc(func() { <-s.turn })
	defer release()
	defer time.AfterFunc(sharePatience, release).Stop()
	return s.run(ctx, keys)
}

func (s *sharedStatement) runShared(calls []*sharedCall, merged keyring.Keys) {
	ctx, cancel := context.WithTimeout(s.lifetime, sharePatience)
	defer cancel()
	result, err := s.runInTurn(ctx, merged)
	for _, c := range calls {
		if err == nil {
			c.result <- result
		}
		close(c.result)
	}
}
