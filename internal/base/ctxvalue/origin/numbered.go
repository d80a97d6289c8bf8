package origin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
	"github.com/daybook-go/daybook/internal/base/sentinel"
)

const (
	// maxCommands is the number of commands without a key that one request may send.
	maxCommands = 10_000
	// maxSearched is the number of stored commands with which a retry compares one of its own.
	maxSearched = 100
)

// numbers is the state of the commands that have no name.
//
// They take turns, and a number is used only after the one before it has an outcome. A command is therefore new only if
// its key is free and the request has met all stored commands again.
type numbers struct {
	turn     turn // guards the fields below
	commands int
	series   map[Series]*series

	// inTx has an element for each write that has taken a key in a transaction. They all stand for the same one.
	inTx []joined.Tx
	// before is series as it was before that transaction, and repeated is set if it has met a stored success.
	before   map[Series]*series
	repeated bool
}

type series struct {
	next  int          // the lowest number that the request has not used
	found map[int]bool // the higher numbers that it has used
	// queued is set once a number belongs to a queued command. Its key has no outcome until it has run, so a retry in
	// another order could execute a later command under that key again.
	queued bool
	// failure is the error of the command called failed, if it is unknown whether next holds that command.
	failure error
	failed  string
}

func (k *Keys) sendNumbered(ctx context.Context, c Command) error {
	n := &k.numbers
	if err := n.turn.take(ctx); err != nil {
		return err
	}
	defer n.turn.release()
	s, err := n.admit(ctx, c)
	if err != nil {
		return fmt.Errorf("commandhttp: command %q was not sent: %w", c.Type, err)
	}
	number := s.next
	state, err := c.Send(ctx, k.numbered(c.Series, number))
	if state == Other {
		number, state, err = k.search(ctx, s, c, err)
	}
	switch state {
	case Own, Repeated:
		s.take(number)
		s.queued = s.queued || c.IsQueued != nil
		if tx := joined.From(ctx); tx != nil {
			n.inTx = append(n.inTx, tx)
			n.repeated = n.repeated || errors.Is(err, sentinel.ErrDuplicate)
		}
	case Unknown:
		s.failure, s.failed = err, c.name()
	}
	return err
}

func (c Command) name() string { return c.Type + "\x00" + c.Target }

// admit returns the series of c, or the reason why a retry could not recognize c.
func (n *numbers) admit(ctx context.Context, c Command) (*series, error) {
	if n.commands++; n.commands > maxCommands {
		return nil, fmt.Errorf("the request has sent %d commands without a key: %s", maxCommands, NameRemedy)
	}
	if err := n.enter(ctx); err != nil {
		return nil, err
	}
	s := n.seriesOf(c.Series)
	if s.queued && c.IsQueued == nil {
		return nil, errors.New("the request has queued a command before it: send all commands before you queue any, or " + NameRemedy)
	}
	if s.failure != nil && s.failed != c.name() {
		return nil, fmt.Errorf("an earlier command of the request has failed (to go on without it, %s): %w", NameRemedy, s.failure)
	}
	return s, nil
}

func (n *numbers) seriesOf(id Series) *series {
	if n.series[id] == nil {
		n.series[id] = &series{found: map[int]bool{}}
	}
	return n.series[id]
}

// enter prepares for a write in the transaction of ctx, if it has one. Nothing numbered can follow a transaction, except
// another attempt at it: a retry of the request would stop at that transaction's duplicate.
func (n *numbers) enter(ctx context.Context) error {
	tx := joined.From(ctx)
	if len(n.inTx) > 0 && !n.inTx[0].Is(tx) {
		for _, earlier := range n.inTx {
			if fate, err := earlier.Fate(ctx); err != nil {
				return err
			} else if fate != joined.Discarded || tx == nil {
				return errors.New("an earlier write of the request is in another transaction: " + NameRemedy)
			}
		}
		n.series = n.before
		n.inTx = nil
		n.repeated = false
	}
	if tx != nil && len(n.inTx) == 0 {
		n.before = map[Series]*series{}
		for id, s := range n.series {
			saved := *s
			saved.found = maps.Clone(s.found)
			n.before[id] = &saved
		}
	}
	return nil
}

// search looks for c among the other stored commands of an earlier attempt. reused is its error if it is not there.
func (k *Keys) search(ctx context.Context, s *series, c Command, reused error) (number int, _ State, _ error) {
	searched := 0
	for number = s.next + 1; searched < maxSearched; number++ {
		if s.found[number] {
			continue
		}
		key := k.numbered(c.Series, number)
		if used, err := c.isUsed(ctx, key); err != nil {
			return number, Unknown, err
		} else if !used {
			break
		}
		searched++
		if state, err := c.Send(ctx, key); state != Other {
			return number, state, err
		}
	}
	return number, Other, reused
}

func (k *Keys) numbered(s Series, number int) string {
	if s.Name == "" && number == 0 {
		return k.key
	}
	return derive(k.key, s.Name+strconv.Itoa(number+1))
}

func (s *series) take(number int) {
	s.failure = nil
	s.found[number] = true
	for s.found[s.next] {
		delete(s.found, s.next)
		s.next++
	}
}

// Guard makes the request's key guard the transaction of ctx, before a write that has no key. It returns
// [sentinel.ErrDuplicate] if an earlier attempt has committed that transaction. If a command followed the write then,
// Guard leaves that error to the command, which also has the first reply.
func (k *Keys) Guard(ctx context.Context, id Series, place Place) error {
	n := &k.numbers
	if err := n.turn.take(ctx); err != nil {
		return err
	}
	defer n.turn.release()
	switch err := n.enter(ctx); {
	case err != nil:
		return err
	case n.repeated:
		return sentinel.ErrDuplicate
	case len(n.inTx) > 0:
		return nil
	}
	repeated, err := place.record(ctx, derive(k.key, "transaction"), nil, k.digest())
	if err != nil {
		return err
	}
	if repeated {
		next := k.numbered(id, n.seriesOf(id).next)
		if followed, err := place.Holds(ctx, next); err != nil {
			return err
		} else if !followed {
			return sentinel.ErrDuplicate
		}
	}
	n.inTx = append(n.inTx, joined.From(ctx))
	return nil
}
