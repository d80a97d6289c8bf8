package pgstore_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/daybook-go/daybook/eventstore"
	"github.com/daybook-go/daybook/internal/command/groupcommit"
	"github.com/daybook-go/daybook/internal/testkit/livetest"
	"github.com/daybook-go/daybook/internal/testkit/testscale"
)

func TestGroupIsCancelledWhenAllCallersHaveLeft(t *testing.T) {
	t.Parallel()
	caller, leave := context.WithCancel(t.Context())
	defer leave()
	ended := make(chan struct{})
	q := groupcommit.Queue[int]{Workers: 1, Commit: func(take func() (context.Context, []int)) ([]bool, error) {
		defer close(ended)
		ctx, _ := take()
		leave()
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	if err := q.Do(caller, nil, 1, func() int { return 1 }, func() error { return nil }); !errors.Is(err, eventstore.ErrUnconfirmed) {
		t.Errorf("got %v, want ErrUnconfirmed", err)
	}
	within(t, testTimeout, "the end of the group", func() { <-ended })
}

func TestGroupThatHangsWhileConnectingIsReplaced(t *testing.T) {
	testscale.Long(t)
	t.Parallel()
	var workers atomic.Int32
	q := groupcommit.Queue[int]{Workers: 1, Commit: func(take func() (context.Context, []int)) ([]bool, error) {
		if workers.Add(1) == 1 {
			<-t.Context().Done()
		}
		take()
		return []bool{true}, nil
	}}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	livetest.Check(t, q.Do(ctx, nil, 1, func() int { return 1 }, func() error { return errors.New("ran directly") }))
}
