package origin

import (
	"context"
	"strconv"

	"github.com/daybook-go/daybook/internal/base/ctxvalue/joined"
)

// name numbers the commands to which a request gives one name, so that none is taken for the duplicate of another.
type name struct {
	key  string
	turn turn  // guards uses
	uses []use // one for each number that has an outcome
}

type use struct {
	tx       joined.Tx // may be nil
	repeated bool
}

func (n *name) numbered(number int) string {
	if number == 0 {
		return n.key
	}
	return derive(n.key, strconv.Itoa(number+1))
}

func (n *name) send(ctx context.Context, c Command) error {
	if err := n.turn.take(ctx); err != nil {
		return err
	}
	defer n.turn.release()
	for len(n.uses) > 0 {
		counts, err := n.lastCounts(ctx, c)
		if err != nil {
			return err
		} else if counts {
			break
		}
		n.uses = n.uses[:len(n.uses)-1]
	}
	state, err := c.Send(ctx, n.numbered(len(n.uses)))
	if state == Own || state == Repeated {
		n.uses = append(n.uses, use{joined.From(ctx), state == Repeated})
	}
	return err
}

// lastCounts reports whether the last use still counts. It does not if the handler has rolled it back, and runs that
// transaction again. A transaction with a duplicate is always rolled back.
func (n *name) lastCounts(ctx context.Context, c Command) (bool, error) {
	switch last := n.uses[len(n.uses)-1]; {
	case last.tx == nil:
		return true, nil
	case last.repeated:
		return last.tx.Is(joined.From(ctx)), nil
	}
	return c.isUsed(ctx, n.numbered(len(n.uses)-1))
}
