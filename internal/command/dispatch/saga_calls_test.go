package dispatch_test

import (
	"context"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/buses"
	"github.com/daybook-go/daybook/internal/command/dispatch"
	"github.com/daybook-go/daybook/internal/messaging/delivery"
	"github.com/daybook-go/daybook/internal/saga/flow"
)

// epochRows is a store with the given epochs, oldest first. It is unreachable if it has none.
type epochRows struct {
	delivery.Rows
	epochs []uuid.UUID
}

func (r *epochRows) Epochs(context.Context) (uuid.UUID, []uuid.UUID, error) {
	n := len(r.epochs) - 1
	if n < 0 {
		return uuid.Nil, nil, errors.New("connection refused")
	}
	return r.epochs[n], r.epochs[:n], nil
}

func TestCallKeyDependsOnTheFirstEpoch(t *testing.T) {
	t.Parallel()
	request := flow.CallRequest{Type: "saga.sale.v1.charge", Seed: uuid.UUID{9}, ContentType: eventstore.Msgpack.ContentType(), Data: []byte{0x80}}
	key := func(epochs ...uuid.UUID) string {
		rows := &epochRows{}
		sender := dispatch.ForSagas(buses.New(buses.Config{}), rows)
		if _, err := sender.Prepare(t.Context(), "", request); !errors.Is(err, eventstore.ErrUnavailable) {
			t.Errorf("got %v without the epochs, want an outage", err)
		}
		rows.epochs = epochs
		c, err := sender.Prepare(t.Context(), "", request)
		if err != nil {
			t.Fatal(err)
		}
		return c.Target
	}
	first, second := uuid.UUID{1}, uuid.UUID{2}
	if original, restored, other := key(first), key(first, second), key(second); original != restored || original == other {
		t.Errorf("got key %s, %s after a restore and %s in another store; want only the last to differ", original, restored, other)
	}
}
